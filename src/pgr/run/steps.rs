//! The way from any data directory to a member that is online.

use super::backup::{self, Current};
use super::children;
use super::data::{Content, Data};
use super::founding::{self, Way};
use super::initialize::Recipe;
use super::log::{notify, say};
use super::options::Options;
use super::place::RunAddresses;
use super::recover::Recovery;
use super::requests;
use super::server::{self, Purpose, Server, UNRESTRAINED};
use super::watch::Watch;
use crate::arguments::Run;
use crate::environment::wrong;
use crate::new_member::during;
use crate::report::Report;
use crate::target::{Answer, JOINING, RESTART, TargetServer};
use crate::{drain, health, wait};
use local_group::libpq::Connection;
use local_group::{LocalGroupError, Result};
use pgr_core::datadir::group_file::FORMING;
use pgr_core::datadir::left_group::Left;
use pgr_core::datadir::{auto_conf, group_file};
use pgr_core::gcs::options::{self as gcs, DEFAULT_SECRET, Network};
use postgres_protocol::escape::escape_identifier;

const WAITING_FOR_COPY: &str = "waiting for a copy of the data";

struct Machine {
    options: Options,
    recipe: Recipe,
    watch: Watch,
    target: TargetServer,
    data: Data,
}

/// Returns when the server has ended.
pub fn run(flags: Run) -> Result<()> {
    // These read files that may be only root's.
    let (options, recipe) = (Options::of(flags)?, Recipe::from_environment()?);
    let watch = Watch::begin(&options)?;
    let target = TargetServer::new(Some(options.data.clone()), None)?;
    Data::make(&options.data, recipe.wal.as_deref())?;
    serve_signals(watch.clone(), target.clone())?;
    let data = Data::take(&options.data)?;
    if let Some(address) = &options.health {
        let (listener, target) = (health::listen(address)?, target.clone());
        std::thread::spawn(move || {
            health::answer(listener, target).map_err(|e| say(&e.to_string()))
        });
    }
    if let Some(plan) = &options.backups
        && let Some(schedule) = plan.schedule
    {
        backup::spawn(plan.repository.clone(), schedule, target.clone());
    }
    let machine = Machine {
        options,
        recipe,
        watch,
        target,
        data,
    };
    let ended = loop {
        machine.data.unmark(RESTART)?;
        let ended = machine.start().map(Server::end);
        if children::is_stopping() || !machine.data.has(RESTART) {
            break ended;
        }
    };
    if children::is_stopping() {
        // The next start may be one without pgr.
        machine.end_drain()?;
    }
    let status = match ended {
        Err(_) if children::is_stopping() => return Ok(()),
        ended => ended?,
    };
    if !status.success() {
        return Err(LocalGroupError::new("the server has ended", status));
    }
    Ok(())
}

fn serve_signals(watch: Watch, target: TargetServer) -> Result<()> {
    let target = target.in_one_session();
    children::serve_signals(
        move || watch.refresh_at_once(),
        move || server::prepare_stop(&target),
        std::process::ExitCode::SUCCESS,
    )
}

impl Machine {
    fn start(&self) -> Result<Server> {
        let (options, data) = (&self.options, &self.data);
        let forms = self.prepare()?;
        if data.has(JOINING) {
            let has_copy = |session: &mut Connection| match Report::query(session) {
                Ok(Some(_)) => Ok(()),
                Ok(None) => Err(format!(
                    "{WAITING_FOR_COPY}, which needs a majority of the members; the server logs the details"
                )),
                Err(why) => Err(format!("{WAITING_FOR_COPY}: {why}")),
            };
            let mut options = server::with_room_for_prepared(options)?;
            // Nobody may count on a member that restarts once more.
            options.server.push(format!("--{}=on", drain::SETTING));
            Server::start(&options, &self.watch, &self.target, Purpose::Setup)?.until(has_copy)?;
            data.unmark(JOINING)?;
            requests::check_restore(data, &options)?;
        }
        let network = self.configured()?.map(|gcs| gcs.network);
        let wants_group = !options.peers.is_empty()
            || matches!(network, Some(Network::Tcp { seeds, .. }) if !seeds.is_empty());
        let server = Server::start(options, &self.watch, &self.target, Purpose::Clients)?;
        if forms {
            self.form(&server, &options.group)?;
        } else if options.may_form && data.has(FORMING) && group_file::exists(&data.path) {
            // The last attempt may have ended before the group had all databases.
            let has_recovered = |session: &mut Connection| match Report::ask(session)? {
                report if report.state == "joining" => Ok(report),
                _ => wait::online(session),
            };
            self.form(&server, &server.until(has_recovered)?.group)?;
        }
        if group_file::exists(&data.path) {
            data.unmark(FORMING)?;
        }
        say(&server.until(|session| self.readiness(session, wants_group))?);
        notify("READY=1");
        Ok(server)
    }

    fn form(&self, server: &Server, name: &str) -> Result<()> {
        let (step, group) = ("forming the group", escape_identifier(name));
        let statement = format!("ALTER SYSTEM START REPLICATION IN GROUP {group}");
        let mut session = server.session()?;
        self.data.mark(FORMING)?;
        let start = |session: &mut Connection| {
            session.execute(UNRESTRAINED)?;
            session.execute(&statement)
        };
        match start(&mut session) {
            // Restored data may have a prepared transaction, or half of a concurrent build. Only
            // the user can decide on these, and needs a server for it.
            Err(_) if self.options.restore().is_some() => {
                server.until(|session| start(session).map_err(|why| format!("{step}: {why}")))?
            }
            outcome => outcome.map_err(during(step))?,
        }
        say(&format!("formed the group {group}"));
        Ok(())
    }

    /// Fills and configures the data directory. Returns whether its server is to form the group.
    fn prepare(&self) -> Result<bool> {
        let (options, data) = (&self.options, &self.data);
        let content = data.content()?;
        data.mend_modes()?;
        self.end_drain()?;
        if !Current::is_unbroken(&data.path) {
            data.unmark(Current::FILE)?;
        }
        let former = if content == Content::Empty {
            None
        } else {
            self.configured()?
        };
        let network = former.as_ref().map(|former| &former.network);
        let has_place =
            !options.peers.is_empty() || options.advertise.is_some() || options.listen.is_some();
        let is_new = content == Content::Empty
            || content == Content::Ungrouped && (options.may_form || !options.peers.is_empty());
        if content == Content::Grouped || content == Content::Ungrouped && data.has(FORMING) {
            requests::check_restore(data, options)?;
        }
        let mut forms = false;
        if is_new || has_place {
            if network.is_some_and(|network| network.advertised().is_none()) {
                return Err(wrong(
                    "--peers",
                    "the server uses another engine; give no addresses",
                ));
            }
            let place = RunAddresses::find(options, network.and_then(Network::advertised))?;
            if network.and_then(Network::advertised) != Some(&place.own) {
                // This may be a snapshot of a member that still archives.
                data.unmark(Current::FILE)?;
            }
            forms = is_new && self.find_group(&place, content)?;
            let kept = former.as_ref().filter(|_| options.secret.is_none());
            let gcs = place.gcs(kept.map_or(DEFAULT_SECRET, |former| &former.secret));
            // A member whose disk is full must still start.
            if former.is_none_or(|former| former.to_string() != gcs) {
                auto_conf::set_gcs(&data.path, &gcs).map_err(during("setting replication_gcs"))?;
            }
        }
        if !(forms && content == Content::Empty && options.restore().is_none()) {
            requests::tell_of_unused_scripts(options);
        }
        if !self.has_left() {
            self.watch.store_secret()?;
        }
        Ok(forms)
    }

    /// Returns whether there is none, so that this machine forms it.
    fn find_group(&self, place: &RunAddresses, content: Content) -> Result<bool> {
        let (options, data) = (&self.options, &self.data);
        if options.secret.is_none() && place.others().next().is_some() {
            let why = "there is none; use --secret-file, PGR_SECRET_FILE or PGR_SECRET";
            return Err(wrong("the group's secret", why));
        }
        let refuse = |why: &str| {
            let why = format!("it has data from outside of a group, {why}; to join, empty it");
            Err(wrong(&data.path.display().to_string(), why))
        };
        if content == Content::Ungrouped && !(options.may_form && place.is_first()) {
            return refuse("from which only the first peer can form one, with --form");
        }
        if content == Content::Ungrouped && options.restore().is_some() && !data.has(FORMING) {
            let why = "it has data, and --restore needs an empty folder";
            return Err(wrong(&data.path.display().to_string(), why));
        }
        let way = founding::decide(place, &self.watch, content, options)?;
        if let (Way::Form, Some(plan)) = (&way, options.scheduled()) {
            backup::check_name(&plan.repository, &options.group)?;
        }
        match (way, content) {
            (Way::Join(member), Content::Empty) => {
                say(&format!("joining the group of {member} as {}", place.own));
                self.recipe
                    .make_newcomer(data, &place.own.host)
                    .map(|()| false)
            }
            (Way::Join(member), _) => refuse(&format!("but {member} is a member of one")),
            (Way::Form, Content::Empty) => self.make_first(&place.own.host).map(|()| true),
            (Way::Form, _) => Ok(true),
        }
    }

    fn make_first(&self, host: &str) -> Result<()> {
        let (options, data, watch) = (&self.options, &self.data, &self.watch);
        if let Some((plan, source)) = options.restore() {
            let wal = self.recipe.wal.as_deref();
            let recovery = Recovery {
                data,
                options,
                watch,
                wal,
                is_trial: false,
            };
            return recovery.make_first(plan, source, host);
        }
        say("making the data of a new group");
        (self.recipe).make_first(data, host, options, watch, &self.target)
    }

    fn end_drain(&self) -> Result<()> {
        auto_conf::reset(&self.data.path, drain::SETTING).map_err(during("ending the drain"))
    }

    fn configured(&self) -> Result<Option<gcs::Options>> {
        let name = "replication_gcs";
        gcs::parse(&server::setting(&self.options, name)?).map_err(|e| wrong(name, e))
    }

    fn has_left(&self) -> bool {
        matches!(Left::read(&self.data.path), Ok(Some(_)))
    }

    fn readiness(&self, session: &mut Connection, wants_group: bool) -> Answer<String> {
        if self.has_left() {
            let data = self.data.path.display();
            return Err(format!(
                "this server has left its group; to join again, empty {data}, but only if that group \
                 still has the data. If this is the only copy, such as a restored backup, begin a \
                 new group from it with ALLOW WRITES and START REPLICATION"
            ));
        }
        if self.data.has("standby.signal") || !wants_group && !group_file::exists(&self.data.path) {
            requests::tell_of_unused_flags(&self.options, None);
            return Ok("the server is ready; it is no member of a group".into());
        }
        let report = wait::online(session)?;
        requests::tell_of_unused_flags(&self.options, Some(&report.group));
        Ok(format!(
            "member {} of group {} is {}",
            report.member_id, report.group, report.state
        ))
    }
}
