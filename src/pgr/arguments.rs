//! The command line.

use clap::{Parser, Subcommand};
use std::num::NonZeroU16;
use std::path::PathBuf;

/// Creates, watches, breaks and checks a group of PostgreSQL servers with synchronous replication.
///
/// If it runs as root, the servers run under an unprivileged account: PGR_USER, else the owner of
/// DIR, else postgres, else nobody.
#[derive(Parser)]
#[command(name = "pgr", version, max_term_width = 100)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run a member in the foreground: start the data that is there, or else join the peers
    ///
    /// A new group takes POSTGRES_PASSWORD, POSTGRES_USER, POSTGRES_DB and the other variables of
    /// PostgreSQL's official image.
    Run(Box<Run>),
    /// The archive_command of a server that `pgr run` backs up
    #[command(hide = true, name = "archive-to-pgbackrest")]
    ArchiveWal {
        #[command(flatten)]
        place: BackupPlace,
        file: PathBuf,
    },
    /// Take a backup now, list the backups, or prove one
    #[command(subcommand)]
    Backup(BackupAction),
    /// Wait until a member is online; exit 1 if it is not in time
    Wait {
        #[command(flatten)]
        server: OneServer,
        /// Also wait until so many members are online or witnesses
        #[arg(long, default_value_t = 1)]
        members: usize,
        /// Seconds to wait; 0 asks once
        #[arg(long, default_value_t = 300)]
        timeout: u64,
    },
    /// Take a member out of the balancer, and let it hand over its duties, before a restart
    Drain {
        #[command(flatten)]
        server: OneServer,
        /// Seconds that balancers get to notice
        #[arg(long, default_value_t = 5)]
        grace: u64,
        /// Seconds to wait for the other members, the handover and open transactions
        #[arg(long, default_value_t = 60)]
        timeout: u64,
        /// Also if the others are no majority without this member
        #[arg(long)]
        force: bool,
        /// Put the member back into service; a start by `pgr run` does that, too
        #[arg(long, conflicts_with_all = ["force", "grace"])]
        undo: bool,
    },
    /// Show or change the parameters and the rules of access of all members
    #[command(subcommand)]
    Config(ConfigAction),
    /// Drain and restart all members in turn; they must run under `pgr run`
    Restart(Restart),
    /// Create a group: member I listens on 127.0.0.1, port PORT+I-1, superuser postgres
    Up {
        /// Number of members
        #[arg(short = 'n', default_value_t = 3)]
        members: usize,
        #[command(flatten)]
        dir: Dir,
        /// Port of member 1
        #[arg(short, long, default_value_t = 5501)]
        port: u16,
        /// Name of the replicated database
        #[arg(short, long, default_value = "app")]
        db: String,
        /// File with SQL to run in the database before it is replicated
        #[arg(long)]
        init: Option<PathBuf>,
        /// Fill the database with pgbench's tables at this scale instead
        #[arg(long, conflicts_with = "init")]
        pgbench_scale: Option<u32>,
        /// Line for every postgresql.conf; may be repeated
        #[arg(short, long = "config")]
        config: Vec<String>,
    },
    /// Add a member to the running group, from a base backup of a live member
    Join {
        #[command(flatten)]
        dir: Dir,
        /// Connection to a member on another machine; DIR is then the data directory of the new
        /// server
        #[arg(long, requires = "listen")]
        from: Option<String>,
        /// Address of the new server for other members, as HOST:PORT
        #[arg(long, requires = "from")]
        listen: Option<String>,
        #[command(flatten)]
        server: NewServer,
        /// The new member has no vote, and ordinary commits don't wait for it
        #[arg(long, requires = "from")]
        no_vote: bool,
    },
    /// Start a member that votes and keeps the group's log, but has no data
    Witness {
        /// Data directory of the new server
        #[arg(short = 'D')]
        dir: PathBuf,
        /// Connection to a member, as a superuser
        #[arg(long)]
        from: String,
        /// Address of the new server for other members, as HOST:PORT
        #[arg(long)]
        listen: String,
        #[command(flatten)]
        server: NewServer,
    },
    /// Show the state of every member; exit 1 if there is a problem
    Status {
        #[command(flatten)]
        group: AnyGroup,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print the state, statistics and configuration of all members for a bug report, without
    /// secrets or rows
    Report(OneServer),
    /// Let a member leave its group
    Leave {
        /// Connection to the member
        connection: String,
    },
    /// Remove a member that won't come back
    Remove {
        /// Connection to another member
        connection: String,
        /// Number of the member, as `pgr status` shows it
        member: u16,
    },
    /// Take all members out of the group that are not among the peers
    Shrink {
        /// The members that stay, as for `pgr run`
        #[arg(long)]
        peers: String,
        /// Connection to one of them; by default to the first. The others are expected at the same
        /// port of their hosts
        connection: Option<String>,
    },
    /// Make a member the leader
    Leader {
        /// Connection to any member
        connection: String,
        /// Number of the member, as `pgr status` shows it
        member: u16,
    },
    /// Wait until all members have applied the same GID, then compare every table row by row; exit
    /// 1 if they differ
    Verify {
        #[command(flatten)]
        group: AnyGroup,
        /// Seconds to wait until all members are at one GID
        #[arg(long, default_value_t = 60)]
        timeout: u64,
    },
    /// Move a database to another server or group by logical replication, while clients write
    Move {
        step: MoveStep,
        /// Connection to the database that clients use now, as a superuser
        #[arg(long)]
        from: String,
        /// Connection to the one that they are to use, which has the same schema
        #[arg(long)]
        to: String,
        /// Seconds to wait for sessions to end, and for --to to catch up
        #[arg(long, default_value_t = 60)]
        timeout: u64,
        /// Write rows as the superuser, and not as the owners of their tables
        #[arg(long)]
        run_as_owner: bool,
    },
    /// Kill every process of a member (kill -9)
    Kill(Member),
    /// Shut down a member
    Stop(Member),
    /// Start a member and wait until it is online
    Start(Member),
    /// Pause every process of a member (SIGSTOP)
    Pause(Member),
    /// Continue a paused member
    Resume(Member),
    /// Stop all members
    Down {
        #[command(flatten)]
        dir: Dir,
        /// Remove the group's folder too
        #[arg(long)]
        purge: bool,
    },
    /// Run pgbench on three members, kill the leader under load, and check that nothing is lost
    Demo {
        /// Seconds of pgbench
        #[arg(short = 'T', long, default_value_t = 15)]
        time: u32,
        /// Port of member 1
        #[arg(short, long, default_value_t = 5501)]
        port: u16,
        /// Folder of the group; by default a temporary one, which is removed at the end
        #[arg(short = 'D')]
        dir: Option<PathBuf>,
    },
    /// Answer HTTP requests about a member: /writable, /readable and /in-step with 200 or 503,
    /// /metrics for Prometheus, and /status for browsers
    Health {
        /// Address on which to listen
        #[arg(short, long, default_value = "127.0.0.1:8008")]
        listen: String,
        /// Connection to the member, to any of its databases
        #[arg(default_value = "user=postgres dbname=postgres")]
        connection: String,
    },
    /// Print and check a group log offline
    Log {
        /// A data directory, or the folder of its log
        dir: PathBuf,
        /// Check the log without printing it
        #[arg(long)]
        check: bool,
    },
}

#[derive(clap::Args)]
pub struct Dir {
    /// Folder of the group
    #[arg(short = 'D')]
    pub dir: PathBuf,
}

#[derive(clap::Args)]
pub struct NewServer {
    /// Address at which other members reach the new server, as HOST:PORT, if it is not that of
    /// --listen
    #[arg(long, requires = "from")]
    pub advertise: Option<String>,
    /// Port of the new server for clients; by default that of the member at --from
    #[arg(long, requires = "from")]
    pub port: Option<u16>,
    /// Line for the new server's postgresql.conf; may be repeated
    #[arg(short, long = "config", requires = "from")]
    pub config: Vec<String>,
}

#[derive(clap::Args)]
pub struct Member {
    #[command(flatten)]
    pub dir: Dir,
    /// Number of the member, from 1
    pub member: usize,
}

#[derive(clap::Subcommand)]
pub enum BackupAction {
    /// Let a member's `pgr run` take a backup, and wait for it
    Now {
        #[command(flatten)]
        server: OneServer,
        /// A full one, even if one with the changes since the last full one would do
        #[arg(long)]
        full: bool,
    },
    /// List the backups, and the times to which they can restore their group
    List {
        #[command(flatten)]
        repository: ExistingPlace,
        /// Only those of this group or stanza
        group: Option<String>,
    },
    /// Restore into a scratch folder, check the result, and remove it; exit 1 if that fails
    Verify {
        #[command(flatten)]
        repository: ExistingPlace,
        /// A group or a stanza; by default the group with the newest backup
        group: Option<String>,
        /// A time with its zone, a GID, or latest
        #[arg(long, value_name = "TARGET", default_value = "latest")]
        to: String,
        /// An empty or missing folder with room for the data; by default one in TMPDIR
        #[arg(long, value_name = "DIR")]
        scratch: Option<PathBuf>,
    },
}

#[derive(clap::Args)]
pub struct ExistingPlace {
    /// The repository, as for `pgr run` (PGR_BACKUP_DIR)
    #[arg(long, value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,
    /// A configuration file of pgBackRest, as for `pgr run` (PGR_BACKUP_CONFIG)
    #[arg(long, value_name = "FILE")]
    pub backup_config: Option<PathBuf>,
}

#[derive(clap::Subcommand)]
pub enum ConfigAction {
    /// List the group's parameters and rules, with their status on one member
    Show(OneServer),
    /// Print the group's value of a parameter, of pg_hba or of pg_ident; exit 1 if it has none
    Get {
        name: String,
        #[command(flatten)]
        server: OneServer,
    },
    /// Set a parameter on all members
    Set {
        name: String,
        /// As in postgresql.conf, without the quotes around it
        #[arg(allow_hyphen_values = true)]
        value: String,
        #[command(flatten)]
        server: OneServer,
    },
    /// Remove the group's value of a parameter, of pg_hba or of pg_ident
    Reset {
        name: String,
        #[command(flatten)]
        server: OneServer,
    },
    /// Replace the group's rules of pg_hba.conf
    Hba(Rules),
    /// Replace the group's maps of pg_ident.conf
    Ident(Rules),
}

#[derive(clap::Args)]
pub struct Rules {
    /// File with all lines, or - for standard input
    pub file: PathBuf,
    #[command(flatten)]
    pub server: OneServer,
}

#[derive(clap::Args)]
pub struct OneServer {
    /// Data directory of a server on this machine (PGDATA)
    #[arg(short = 'D')]
    pub dir: Option<PathBuf>,
    /// Connection to the member instead; with -D, only who connects
    pub connection: Option<String>,
}

#[derive(clap::Args)]
pub struct AnyGroup {
    /// Data directory of a member on this machine (PGDATA), or the folder of a group of `pgr up`
    #[arg(short = 'D')]
    pub dir: Option<PathBuf>,
    /// Connection to any member instead; with -D, only who connects. The others are expected at the
    /// same port of their hosts, unless it names all
    pub connection: Option<String>,
}

#[derive(clap::Args)]
pub struct Restart {
    #[command(flatten)]
    pub server: OneServer,
    /// Only the members on which a setting waits for a restart
    #[arg(long)]
    pub pending: bool,
    /// Seconds that balancers get to notice each drain
    #[arg(long, default_value_t = 5)]
    pub grace: u64,
    /// Seconds that each member gets to come back
    #[arg(long, default_value_t = 300)]
    pub timeout: u64,
    /// Also if the others are no majority without a member, or an archive hangs
    #[arg(long)]
    pub force: bool,
}

#[derive(clap::Args)]
pub struct Run {
    /// Data directory (PGDATA)
    #[arg(short = 'D')]
    pub dir: Option<PathBuf>,
    /// All machines of the group as HOST or HOST:PORT, with commas; the same everywhere (PGR_PEERS)
    #[arg(long)]
    pub peers: Option<String>,
    /// File with the group's secret (PGR_SECRET_FILE, or the secret itself in PGR_SECRET)
    #[arg(long)]
    pub secret_file: Option<PathBuf>,
    /// Let the first peer form a group when all others say that they are empty (PGR_FORM)
    #[arg(long)]
    pub form: bool,
    /// Name of a new group; by default main (PGR_GROUP)
    #[arg(long)]
    pub group: Option<String>,
    /// Folder with scripts that run once, before the group is formed (PGR_INIT_SCRIPTS)
    #[arg(long)]
    pub init_scripts: Option<PathBuf>,
    /// Address at which the others reach this machine; by default its entry in --peers
    /// (PGR_ADVERTISE)
    #[arg(long)]
    pub advertise: Option<String>,
    /// Address on which to listen for other members (PGR_LISTEN)
    #[arg(long)]
    pub listen: Option<String>,
    /// Port for clients (PGR_PORT)
    #[arg(long)]
    pub port: Option<NonZeroU16>,
    /// Certificate that clients get, in PEM format, followed by its chain; by default a self-signed
    /// one (PGR_TLS_CERT_FILE)
    #[arg(long)]
    pub tls_cert_file: Option<PathBuf>,
    /// Private key of that certificate (PGR_TLS_KEY_FILE)
    #[arg(long)]
    pub tls_key_file: Option<PathBuf>,
    /// HOST:PORT of the health checks, or off; by default 127.0.0.1:8008 (PGR_HEALTH)
    #[arg(long)]
    pub health: Option<String>,
    #[command(flatten)]
    pub backups: Backups,
    /// Arguments for postgres, such as -c shared_buffers=1GB
    #[arg(last = true)]
    pub server: Vec<String>,
}

#[derive(clap::Args)]
pub struct BackupPlace {
    /// Archive WAL and take backups, into this folder that all machines share (PGR_BACKUP_DIR)
    #[arg(long, value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,
    /// The same with the repository in this configuration file of pgBackRest (PGR_BACKUP_CONFIG)
    #[arg(long, value_name = "FILE")]
    pub backup_config: Option<PathBuf>,
}

#[derive(clap::Args)]
pub struct Backups {
    #[command(flatten)]
    pub place: BackupPlace,
    /// Time between backups, by default 1d; off only reads the repository (PGR_BACKUP_INTERVAL)
    #[arg(long, value_name = "DURATION")]
    pub backup_interval: Option<String>,
    /// Time of day of a backup, in UTC; by default 00:00 (PGR_BACKUP_TIME)
    #[arg(long, value_name = "HH:MM")]
    pub backup_time: Option<String>,
    /// How far back a restore can go; by default 14d (PGR_BACKUP_RETENTION)
    #[arg(long, value_name = "DURATION")]
    pub backup_retention: Option<String>,
    /// When all peers are empty, form the group of --group from the backups of this one
    /// (PGR_RESTORE)
    #[arg(long, value_name = "GROUP")]
    pub restore: Option<String>,
    /// A time with its zone, a GID, or latest, which is the default (PGR_RESTORE_TO)
    #[arg(long, value_name = "TARGET")]
    pub restore_to: Option<String>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum MoveStep {
    /// Close --to for clients, copy the rows, and let changes follow
    Start,
    /// Show which end is open, and fail if the other one does not follow it
    Status,
    /// Compare all rows; clients are kept out only while both ends take a snapshot
    Compare,
    /// Close --from, carry the sequences over, let changes flow back, and open --to
    Switch,
    /// End the replication between the two
    Finish,
}
