//! The rules of access and the parameters that an empty server takes from its provider, so that it
//! admits the same clients and gives them the same results.

use super::auto_conf::{line, names, without};
use super::configuration::{Kind, line_with_file};
use super::group_file::replace;
use crate::codec::fields;
use std::path::Path;
use std::{fs, io};

/// The configuration in a provider's own files. That of the group comes with the data.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Offer {
    /// Its `pg_hba.conf`. Its rules for the Unix socket also count while the group has rules.
    pub hba: Vec<u8>,
    /// Its `pg_ident.conf`.
    pub ident: Vec<u8>,
    /// Names and values of the parameters in which members must agree.
    common: Vec<(Vec<u8>, Vec<u8>)>,
    /// Those that a newcomer takes only if it has no value of its own.
    tuning: Vec<(Vec<u8>, Vec<u8>)>,
}

fields!(Offer {
    hba,
    ident,
    common,
    tuning
});

/// A server that has not joined must not archive, and has certificates only if it was given some.
const NOT_OFFERED: [&str; 2] = ["archive_", "ssl"];

/// The configuration files of a server.
#[derive(Clone, Copy)]
pub struct Files<'a> {
    /// `config_file`.
    pub settings: &'a Path,
    /// `hba_file`.
    pub hba: &'a Path,
    /// `ident_file`.
    pub ident: &'a Path,
}

impl Offer {
    /// Adds a parameter, unless it belongs to one member. The category is that of `pg_settings`.
    pub fn add(&mut self, name: &[u8], category: &str, value: &[u8]) {
        let text = String::from_utf8_lossy(name);
        let list = match Kind::of(&text, category) {
            Kind::Own => return,
            Kind::Tuning if NOT_OFFERED.iter().any(|own| text.starts_with(own)) => return,
            Kind::Tuning => &mut self.tuning,
            Kind::Common => &mut self.common,
        };
        list.push((name.to_vec(), value.to_vec()));
    }

    /// Changes a newcomer's files. That can be repeated.
    pub fn install(&self, files: Files<'_>) -> io::Result<()> {
        let rules = [("pg_hba.conf", &self.hba), ("pg_ident.conf", &self.ident)];
        for (name, rules) in rules {
            if let Some(number) = line_with_file(rules) {
                return Err(io::Error::other(format!(
                    "line {number} of the provider's {name} refers to another file; \
                     write its content into that line's place, or add this member with pgr join"
                )));
            }
        }
        edit(files.hba, |own| merged_rules(own, &self.hba))?;
        edit(files.ident, |own| merged_maps(own, &self.ident))?;
        edit(files.settings, |own| self.merged_settings(own))
    }

    /// The last line of a name wins, also if it is in an included file.
    fn merged_settings(&self, own: &[u8]) -> Vec<u8> {
        let named = names(own);
        let is_new = |name: &[u8]| !named.contains(&String::from_utf8_lossy(name).to_lowercase());
        let tuning = self.tuning.iter().filter(|(name, _)| is_new(name));
        let mut content = Vec::from_iter(tuning.flat_map(|(name, value)| line(name, value)));
        content.extend(own);
        for (name, value) in &self.common {
            content = [without(name, &content), line(name, value)].concat();
        }
        content
    }
}

fn edit(file: &Path, change: impl FnOnce(&[u8]) -> Vec<u8>) -> io::Result<()> {
    let edited = file.canonicalize().and_then(|file| {
        let own = fs::read(&file)?;
        let name = super::resync_files::files::name(&file);
        match change(&own) {
            new if new == own => Ok(()),
            new => replace(file.parent().unwrap_or(&file), name, &new),
        }
    });
    edited.map_err(|e| io::Error::other(format!("could not change \"{}\": {e}", file.display())))
}

/// The lines of rules, each with those that continue it, and with an end.
fn records(rules: &[u8]) -> Vec<Vec<u8>> {
    let (mut records, mut goes_on) = (Vec::<Vec<u8>>::new(), false);
    for line in rules.split_inclusive(|byte| *byte == b'\n') {
        let line = line.trim_suffix(b"\n");
        if !std::mem::replace(&mut goes_on, line.trim_suffix(b"\r").ends_with(b"\\")) {
            records.push(Vec::new());
        }
        (records.last_mut().expect("there is one")).extend([line, b"\n"].concat());
    }
    records
}

/// A server keeps its own rules for the Unix socket only if the provider has none, because
/// `pgr run` needs that way in.
fn merged_rules(own: &[u8], offered: &[u8]) -> Vec<u8> {
    let is_local = |record: &Vec<u8>| {
        let kind = record
            .trim_ascii_start()
            .split(u8::is_ascii_whitespace)
            .next();
        matches!(kind, Some(b"local" | b"\"local\""))
    };
    let (mut local, offered) = (records(own), records(offered));
    local.retain(|record| is_local(record) && !offered.iter().any(is_local));
    [local, offered].concat().concat()
}

fn merged_maps(own: &[u8], offered: &[u8]) -> Vec<u8> {
    let own = records(own);
    let new = records(offered).into_iter().filter(|r| !own.contains(r));
    [own.concat(), new.flatten().collect()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Codec;

    fn installed(offer: &Offer, own: [&str; 3]) -> io::Result<[String; 3]> {
        let test = (std::process::id(), std::thread::current().id());
        let folder = std::env::temp_dir().join(format!("pgr-offer-{test:?}"));
        fs::create_dir_all(&folder)?;
        let paths = ["settings", "hba", "ident"].map(|name| folder.join(name));
        for (path, content) in paths.iter().zip(own) {
            fs::write(path, content)?;
        }
        let [settings, hba, ident] = paths.each_ref().map(|path| &**path);
        let offer = Offer::decoded(&offer.encoded()).unwrap();
        let outcome = offer.install(Files {
            settings,
            hba,
            ident,
        });
        let contents = paths.map(|path| fs::read_to_string(path).unwrap());
        fs::remove_dir_all(folder)?;
        outcome.map(|()| contents)
    }

    #[test]
    fn a_newcomer_keeps_its_size_and_takes_the_rest() {
        let mut offer = Offer {
            hba: b"local all \\\r\n all trust\r\nhost all intern all reject".into(),
            ident: b"pgr root all\nstaff alice app\n".into(),
            ..Offer::default()
        };
        for (name, category, value) in [
            ("TimeZone", "Client Connection Defaults", "Asia/Tokyo"),
            ("app.owner", "", "it's"),
            ("port", "Connections and Authentication", "1"),
            ("shared_buffers", "Resource Usage / Memory", "1TB"),
            ("work_mem", "Resource Usage / Memory", "1GB"),
            ("archive_mode", "Write-Ahead Log / Archiving", "on"),
        ] {
            offer.add(name.as_bytes(), category, value.as_bytes());
        }
        let own = [
            "timezone = UTC\nshared_buffers = 1MB",
            "local all all peer\nhost all all all trust\n",
            "pgr root all",
        ];
        let wanted = [
            "work_mem = '1GB'\nshared_buffers = 1MB\nTimeZone = 'Asia/Tokyo'\napp.owner = 'it''s'\n",
            "local all \\\r\n all trust\r\nhost all intern all reject\n",
            "pgr root all\nstaff alice app\n",
        ];
        assert_eq!(installed(&offer, own).unwrap(), wanted);
        assert_eq!(installed(&offer, wanted).unwrap(), wanted);
        offer.hba = b"host all intern all reject".into();
        let with_socket = "local all all peer\nhost all intern all reject\n";
        assert_eq!(installed(&offer, own).unwrap()[1], with_socket);
    }

    #[test]
    fn rules_that_need_another_file_are_refused() {
        let offer = Offer {
            hba: b"# a comment\nhost all @interns all reject\n".into(),
            ..Offer::default()
        };
        let refusal = installed(&offer, [""; 3]).unwrap_err().to_string();
        assert!(refusal.starts_with("line 2 of the provider's pg_hba.conf"));
    }
}
