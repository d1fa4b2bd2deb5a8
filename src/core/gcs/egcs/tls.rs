//! Encryption of connections between members: TLS 1.3, in which both ends show a certificate.
//!
//! The group's secret is the seed of a certificate authority's key. So every member signs a
//! certificate for itself when it starts, and accepts those of all who know the secret. Instead,
//! certificates can come from files. Then who connects must show both, such a certificate and the
//! secret.

use super::secret::{AuthError, Secret};
use crate::release::PROTOCOL;
use bytes::{Bytes, BytesMut};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
    PKCS_ED25519,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ClientConfig, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::{ServerConfig, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    AlertDescription, CertificateError, ClientConnection, Connection, DigitallySignedStruct, Error,
    RootCertStore, ServerConnection, SignatureScheme,
};
use smallvec::SmallVec;
use std::fmt;
use std::io::{self, IoSlice, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name in certificates that members sign themselves.
const NAME: &str = "member.postgres-r.internal";
/// What comes before the seed of an Ed25519 key in PKCS #8 (RFC 8410).
const ED25519_PKCS8: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// Files with certificates.
#[derive(Clone, Debug)]
pub struct Files {
    /// Certificates of the authorities that are trusted.
    pub ca: PathBuf,
    /// Certificate of this server, followed by those between it and the authority.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// What a server needs to know other members, and to be known by them.
#[derive(Clone)]
pub struct Trust {
    /// See [`super::auth::Local::secrets`].
    pub secrets: Vec<Secret>,
    /// Certificates.
    pub credentials: Credentials,
}

impl Trust {
    /// Trust by the secret alone.
    ///
    /// # Errors
    /// See [`Credentials::of_secrets`].
    pub fn of_secrets(secrets: Vec<Secret>) -> io::Result<Trust> {
        let credentials = Credentials::of_secrets(&secrets)?;
        Ok(Trust {
            secrets,
            credentials,
        })
    }
}

/// The certificate of this server, and the authority that others must have theirs from.
#[derive(Clone)]
pub struct Credentials {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

/// The algorithms of TLS 1.3 that all use.
pub fn provider() -> Arc<CryptoProvider> {
    #[expect(
        deprecated,
        reason = "it lacks post-quantum key exchange, but builds quickly and everywhere"
    )]
    let ring = ring::default_provider();
    Arc::new(CryptoProvider {
        cipher_suites: vec![
            ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
            ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        ..ring
    })
}

impl Credentials {
    /// Signs a new certificate for this server with the first secret. Those of the others are
    /// accepted.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn of_secrets(secrets: &[Secret]) -> io::Result<Credentials> {
        let authorities = authorities(secrets)?;
        let (certificate, key) = sign(&authorities)?;
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            (roots.add(authority.der().clone())).map_err(io::Error::other)?;
        }
        Credentials::new(roots, vec![certificate.into()], key.into()).map_err(io::Error::other)
    }

    /// Reads a text in PEM format: the certificate of this server, those of the authorities, and
    /// its private key.
    ///
    /// # Errors
    /// Something is missing, or can't be used.
    pub fn of_pem(text: &str) -> io::Result<Credentials> {
        let mut certificates = CertificateDer::pem_slice_iter(text.as_bytes());
        let own = certificates.next().ok_or(io::ErrorKind::InvalidData)?;
        let mut roots = RootCertStore::empty();
        for authority in certificates {
            (roots.add(authority.map_err(io::Error::other)?)).map_err(io::Error::other)?;
        }
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(io::Error::other)?;
        let own = own.map_err(io::Error::other)?;
        Credentials::new(roots, vec![own], key).map_err(io::Error::other)
    }

    /// Reads the certificates from files in PEM format.
    ///
    /// # Errors
    /// The text names the setting of the file that can't be used, and the reason.
    pub fn of_files(files: &Files) -> Result<Credentials, String> {
        let wrong = |what: &str, file: &Path, e: &dyn fmt::Display| {
            format!(
                "could not use \"replication_ssl_{what}_file\" \"{}\": {e}",
                file.display()
            )
        };
        let certificates = |what, file| {
            let read = |e: pem::Error| wrong(what, file, &e);
            let all: Vec<CertificateDer> = CertificateDer::pem_file_iter(file)
                .map_err(read)?
                .collect::<Result<_, _>>()
                .map_err(read)?;
            if all.is_empty() {
                return Err(wrong(what, file, &"it has no certificate"));
            }
            Ok(all)
        };
        let mut roots = RootCertStore::empty();
        for certificate in certificates("ca", &files.ca)? {
            roots
                .add(certificate)
                .map_err(|e| wrong("ca", &files.ca, &e))?;
        }
        let chain = certificates("cert", &files.cert)?;
        let key =
            PrivateKeyDer::from_pem_file(&files.key).map_err(|e| wrong("key", &files.key, &e))?;
        Credentials::new(roots, chain, key).map_err(|e| wrong("cert", &files.cert, &e))
    }

    fn new(
        roots: RootCertStore,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<Credentials, Error> {
        // If both ends know P-384, rustls takes it, which stops the coordinator for milliseconds.
        let provider = Arc::new(CryptoProvider {
            kx_groups: vec![ring::kx_group::X25519],
            ..Arc::unwrap_or_clone(provider())
        });
        let roots = Arc::new(roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|e| Error::General(e.to_string()))?;
        let acceptors = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|e| Error::General(e.to_string()))?;
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())?;
        // Members connect rarely, so there is nothing to resume.
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyName(acceptors)))
            .with_client_auth_cert(chain, key)?;
        client.enable_sni = false;
        client.alpn_protocols = vec![PROTOCOL.to_vec()];
        server.alpn_protocols = vec![PROTOCOL.to_vec()];
        Ok(Credentials {
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }
}

fn authorities(secrets: &[Secret]) -> io::Result<Vec<CertifiedIssuer<'static, KeyPair>>> {
    let all = secrets.iter().map(authority);
    all.collect::<Result<_, _>>().map_err(io::Error::other)
}

/// A new certificate of the first authority, and its key.
fn sign(authorities: &[CertifiedIssuer<'static, KeyPair>]) -> io::Result<(Certificate, KeyPair)> {
    let first = authorities.first().ok_or(io::ErrorKind::InvalidInput)?;
    let key = KeyPair::generate_for(&PKCS_ED25519).map_err(io::Error::other)?;
    let mut params = CertificateParams::new([NAME.to_owned()]).map_err(io::Error::other)?;
    // A machine without a battery for its clock starts there.
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    let certificate = params.signed_by(&key, first).map_err(io::Error::other)?;
    Ok((certificate, key))
}

/// For a server that does not know the secrets: what [`Credentials::of_pem`] reads.
///
/// # Errors
/// If the system has no random numbers.
pub fn guest_pem(secrets: &[Secret]) -> io::Result<String> {
    let authorities = authorities(secrets)?;
    let (certificate, key) = sign(&authorities)?;
    let authorities: String = authorities.iter().map(|a| a.pem()).collect();
    Ok([certificate.pem(), authorities, key.serialize_pem()].concat())
}

/// The certificate authority of a secret. It is the same wherever it is made.
fn authority(secret: &Secret) -> Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error> {
    let seed = blake3::derive_key("postgres-r v1 certificate authority of a group", secret);
    let key = PrivatePkcs8KeyDer::from([&ED25519_PKCS8[..], &seed].concat());
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)?;
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params.distinguished_name).push(DnType::CommonName, "Postgres-R group");
    CertifiedIssuer::self_signed(params, key)
}

/// Accepts every name in a certificate. Members are told apart by their numbers, which they say
/// later, and a member's certificate may name its host or anything else.
#[derive(Debug)]
struct AnyName(Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The name is looked at when everything else is right.
        match (self.0).verify_server_cert(certificate, others, name, ocsp, now) {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            done => done,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// What an encrypted connection tells of its ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Binding {
    /// A value that only these two know.
    pub key: [u8; 32],
    /// Whether the other end has named no protocol, like the
    /// [previous release](crate::release::PREVIOUS) and all before it.
    pub is_previous: bool,
}

/// One end of an encrypted connection. It does no I/O.
pub struct Channel(Connection);

impl Channel {
    /// Begins as the end that has dialled.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn dial(credentials: &Credentials) -> io::Result<Channel> {
        let name = ServerName::try_from(NAME).map_err(io::Error::other)?;
        let connection = ClientConnection::new(credentials.client.clone(), name);
        Ok(Channel::new(connection.map_err(io::Error::other)?.into()))
    }

    /// Begins as the end that was dialled.
    ///
    /// # Errors
    /// If the system has no random numbers.
    pub fn accept(credentials: &Credentials) -> io::Result<Channel> {
        let connection = ServerConnection::new(credentials.server.clone());
        Ok(Channel::new(connection.map_err(io::Error::other)?.into()))
    }

    fn new(mut connection: Connection) -> Channel {
        // The caller bounds what waits to be sent.
        connection.set_buffer_limit(None);
        Channel(connection)
    }

    /// Whether the other end has proved who it is, and content can be sent.
    #[must_use]
    pub fn is_up(&self) -> bool {
        !self.0.is_handshaking()
    }

    /// `None` until the connection is up.
    #[must_use]
    pub fn binding(&self) -> Option<Binding> {
        let label = b"EXPORTER-postgres-r";
        Some(Binding {
            key: self.0.export_keying_material([0; 32], label, None).ok()?,
            is_previous: self.0.alpn_protocol().is_none(),
        })
    }

    /// Processes received bytes, and appends their content to `content`. Then, and after an error,
    /// there may be something to [send](Channel::seal).
    pub fn open(&mut self, mut bytes: &[u8], content: &mut BytesMut) -> Result<(), AuthError> {
        while !bytes.is_empty() {
            match self.0.read_tls(&mut bytes) {
                Ok(1..) => {}
                Ok(0) | Err(_) => return Err(AuthError::Protocol),
            }
            let state = self.0.process_new_packets().map_err(|e| reason(&e))?;
            let (start, more) = (content.len(), state.plaintext_bytes_to_read());
            content.resize(start + more, 0);
            (self.0.reader().read_exact(&mut content[start..])).map_err(|_| AuthError::Protocol)?;
        }
        Ok(())
    }

    /// Whether the channel itself has something to send.
    #[must_use]
    pub fn wants_write(&self) -> bool {
        self.0.wants_write()
    }

    /// Returns what [`Channel::seal`] could not write of a content of this size.
    pub fn unwritten(&mut self, content_bytes: usize) -> Option<Vec<u8>> {
        self.wants_write().then(|| {
            // Records add about a thousandth to a large content.
            let mut rest = Vec::with_capacity(content_bytes + content_bytes / 256);
            self.seal(&[], &mut rest);
            rest
        })
    }

    /// Encrypts content, and writes what must be sent now. What `out` does not take comes first in
    /// the next call.
    pub fn seal(&mut self, content: &[Bytes], out: &mut dyn Write) {
        let bytes: usize = content.iter().map(Bytes::len).sum();
        if bytes > 0 {
            let slices: SmallVec<IoSlice, 8> = content.iter().map(|p| IoSlice::new(p)).collect();
            // Without a limit, all of it is taken.
            let taken = self.0.writer().write_vectored(&slices);
            debug_assert!(matches!(taken, Ok(n) if n == bytes));
        }
        while self.0.wants_write() && matches!(self.0.write_tls(out), Ok(1..)) {}
    }
}

fn reason(error: &Error) -> AuthError {
    use AlertDescription as Alert;
    match error {
        Error::InvalidCertificate(
            CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
            | CertificateError::Expired
            | CertificateError::ExpiredContext { .. },
        )
        | Error::AlertReceived(Alert::CertificateExpired) => AuthError::Dates,
        Error::InvalidCertificate(_) | Error::NoCertificatesPresented => AuthError::Secret,
        Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::DecryptError
            | Alert::CertificateRequired,
        ) => AuthError::Refused,
        Error::NoApplicationProtocol | Error::AlertReceived(Alert::NoApplicationProtocol) => {
            AuthError::Release
        }
        Error::DecryptError => AuthError::Mac,
        _ => AuthError::Protocol,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SECRET_BYTES;
    use rustls::time_provider::TimeProvider;
    use std::time::Duration;

    fn pair(dialer: u8, acceptor: u8) -> (Channel, Channel) {
        let of = |secret| Credentials::of_secrets(&[[secret; SECRET_BYTES]]).unwrap();
        let dialler = Channel::dial(&of(dialer)).unwrap();
        (dialler, Channel::accept(&of(acceptor)).unwrap())
    }

    fn take(end: &mut Channel, bytes: &[u8], got: &mut Result<BytesMut, AuthError>) {
        if let Ok(content) = got
            && let Err(error) = end.open(bytes, content)
        {
            *got = Err(error);
        }
    }

    fn sealed(end: &mut Channel, content: &[Bytes]) -> Vec<u8> {
        let mut out = Vec::new();
        end.seal(content, &mut out);
        out
    }

    /// Passes everything on until both are silent. Returns what each has received.
    fn talk(dialer: &mut Channel, acceptor: &mut Channel) -> [Result<BytesMut, AuthError>; 2] {
        let (mut first, mut second) = (Ok(BytesMut::new()), Ok(BytesMut::new()));
        loop {
            let (there, back) = (sealed(dialer, &[]), sealed(acceptor, &[]));
            if there.is_empty() && back.is_empty() {
                return [first, second];
            }
            take(acceptor, &there, &mut second);
            take(dialer, &back, &mut first);
        }
    }

    /// Two ends that have met.
    fn met() -> (Channel, Channel) {
        let (mut dialer, mut acceptor) = pair(1, 1);
        assert!(talk(&mut dialer, &mut acceptor).iter().all(Result::is_ok));
        (dialer, acceptor)
    }

    #[test]
    fn who_knows_the_secret_is_heard() {
        let (dialer, acceptor) = met();
        assert!(dialer.is_up() && acceptor.is_up());
        assert!(dialer.binding().is_some());
        assert_eq!(dialer.binding(), acceptor.binding());
        let pieces = [Bytes::from(vec![7; 100_000]), Bytes::from_static(b"end")];
        for step in [1, 7, 5000, usize::MAX] {
            let (mut dialer, mut acceptor) = met();
            let mut content = BytesMut::new();
            for part in sealed(&mut dialer, &pieces).chunks(step) {
                acceptor.open(part, &mut content).unwrap();
            }
            assert_eq!(content[..], pieces.concat());
        }
    }

    #[test]
    fn what_a_full_socket_has_not_taken_comes_first() {
        let pieces = [Bytes::from(vec![7; 40_000]), Bytes::from_static(b"end")];
        for room in [0, 1, 20_000] {
            let (mut dialer, mut acceptor) = met();
            let mut sent = vec![0; room];
            dialer.seal(&pieces[..1], &mut &mut sent[..]);
            assert!(dialer.wants_write());
            sent.extend(sealed(&mut dialer, &pieces[1..]));
            assert!(!dialer.wants_write());
            let mut content = BytesMut::new();
            acceptor.open(&sent, &mut content).unwrap();
            assert_eq!(content[..], pieces.concat());
        }
    }

    #[test]
    fn others_are_refused_and_learn_it() {
        let (mut dialer, mut acceptor) = pair(1, 2);
        let ends = talk(&mut dialer, &mut acceptor).map(Result::err);
        assert_eq!(ends, [Some(AuthError::Secret), Some(AuthError::Refused)]);
        assert!(!acceptor.is_up());
    }

    /// A clock that has begun at zero a minute ago.
    #[derive(Debug)]
    struct Unset;

    impl TimeProvider for Unset {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(Duration::from_secs(60)))
        }
    }

    /// The errors of both ends when a member in 1970 dials the other, and when it is dialled.
    fn meet_in_1970(other: &Credentials) -> [[Option<AuthError>; 2]; 2] {
        let mut early = Credentials::of_secrets(&[[1; SECRET_BYTES]]).unwrap();
        Arc::make_mut(&mut early.client).time_provider = Arc::new(Unset);
        Arc::make_mut(&mut early.server).time_provider = Arc::new(Unset);
        [(&early, other), (other, &early)].map(|(dialer, acceptor)| {
            let mut dialer = Channel::dial(dialer).unwrap();
            talk(&mut dialer, &mut Channel::accept(acceptor).unwrap()).map(Result::err)
        })
    }

    #[test]
    fn a_member_whose_clock_is_in_1970_is_heard() {
        let other = Credentials::of_secrets(&[[1; SECRET_BYTES]]).unwrap();
        assert_eq!(meet_in_1970(&other), [[None; 2]; 2]);
    }

    #[test]
    fn both_ends_blame_the_dates_for_a_certificate_that_is_not_yet_valid() {
        let authority = authority(&[1; SECRET_BYTES]).unwrap();
        let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let mut params = CertificateParams::new([NAME.to_owned()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        let own = params.signed_by(&key, &authority).unwrap();
        let text = [own.pem(), authority.pem(), key.serialize_pem()].concat();
        let other = Credentials::of_pem(&text).unwrap();
        assert_eq!(meet_in_1970(&other), [[Some(AuthError::Dates); 2]; 2]);
    }

    #[test]
    fn certificates_may_come_from_files() {
        let dir = std::env::temp_dir().join(format!("pgr-certificates-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let files = |name: &str, authority: &CertifiedIssuer<KeyPair>| {
            let key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
            let params = CertificateParams::new([format!("{name}.example.org")]).unwrap();
            let own = params.signed_by(&key, authority).unwrap();
            let [ca, cert, private] =
                ["ca", "cert", "key"].map(|what| dir.join(format!("{name}.{what}")));
            std::fs::write(&ca, authority.pem()).unwrap();
            std::fs::write(&cert, own.pem()).unwrap();
            std::fs::write(&private, key.serialize_pem()).unwrap();
            Files {
                ca,
                cert,
                key: private,
            }
        };
        let (ours, theirs) = (
            authority(&[1; SECRET_BYTES]).unwrap(),
            authority(&[2; SECRET_BYTES]).unwrap(),
        );
        let [first, second, other] =
            [("first", &ours), ("second", &ours), ("other", &theirs)].map(|(n, a)| files(n, a));
        let meet = |a: &Files, b: &Files| {
            let of = |files| Credentials::of_files(files).unwrap();
            let (mut dialer, mut acceptor) = (
                Channel::dial(&of(a)).unwrap(),
                Channel::accept(&of(b)).unwrap(),
            );
            talk(&mut dialer, &mut acceptor).map(Result::err)
        };
        assert_eq!(meet(&first, &second), [None, None]);
        assert_eq!(meet(&first, &other)[0], Some(AuthError::Secret));
        let swapped = Files {
            key: second.key.clone(),
            ..first.clone()
        };
        let wrong = Credentials::of_files(&swapped).err().unwrap();
        assert!(
            wrong.starts_with("could not use \"replication_ssl_cert_file\""),
            "{wrong}"
        );
        let missing = Files {
            ca: dir.join("none"),
            ..first
        };
        let wrong = Credentials::of_files(&missing).err().unwrap();
        assert!(
            wrong.starts_with("could not use \"replication_ssl_ca_file\""),
            "{wrong}"
        );
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn changed_bytes_are_refused() {
        let (mut dialer, mut acceptor) = met();
        let mut sealed = sealed(&mut dialer, &[Bytes::from_static(b"content")]);
        *sealed.last_mut().unwrap() ^= 1;
        let refused = acceptor.open(&sealed, &mut BytesMut::new());
        assert_eq!(refused, Err(AuthError::Mac));
    }

    #[test]
    fn keys_are_exchanged_by_x25519() {
        let (mut dialer, mut acceptor) = pair(1, 1);
        assert!(talk(&mut dialer, &mut acceptor).iter().all(Result::is_ok));
        let group = acceptor.0.negotiated_key_exchange_group().unwrap();
        assert_eq!(group.name(), rustls::NamedGroup::X25519);
    }
}
