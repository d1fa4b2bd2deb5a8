//! The demo's second act: the leader is killed under load, and no acknowledged commit is lost.

use local_group::group::query_one;
use local_group::server::wait_for;
use local_group::{LocalGroup, LocalGroupError, Result, Server, db_error, status};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// For each step that waits for the group.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Each client commits so many rows before the kill, and as many after it.
const COMMITS: usize = 100;

/// What the clients share with the thread that kills.
#[derive(Default)]
struct Load {
    last_id: AtomicI64,
    is_over: AtomicBool,
}

/// What a client has seen.
#[derive(Default)]
struct Ledger {
    acknowledged: Vec<i64>,
    longest_pause: Duration,
}

/// Inserts rows until the load is over, and goes on to the next member after each failure.
fn insert(group: &LocalGroup, first: usize, load: &Load, commits: &AtomicUsize) -> Ledger {
    let (mut ledger, mut last_commit) = (Ledger::default(), None::<Instant>);
    let mut servers = group.servers.iter().cycle().skip(first);
    let is_over = || load.is_over.load(Ordering::Relaxed);
    while !is_over() {
        let mut connect = || servers.next()?.connect(&group.database).ok();
        let Some(mut client) = wait_for(Duration::from_secs(1), &mut connect) else {
            continue;
        };
        while !is_over() {
            let id = load.last_id.fetch_add(1, Ordering::Relaxed);
            if (client.batch_execute(&format!("INSERT INTO ledger VALUES ({id})"))).is_err() {
                break;
            }
            let pause = last_commit.replace(Instant::now()).map(|at| at.elapsed());
            ledger.longest_pause = ledger.longest_pause.max(pause.unwrap_or_default());
            ledger.acknowledged.push(id);
            commits.fetch_add(1, Ordering::Relaxed);
        }
    }
    ledger
}

/// Waits until each client has committed [`COMMITS`] further rows.
fn await_commits(commits: &[AtomicUsize]) -> Result<()> {
    let counts = || commits.iter().map(|count| count.load(Ordering::Relaxed));
    let before = Vec::from_iter(counts());
    let have_gone_on = || (counts().zip(&before)).all(|(now, before)| now >= before + COMMITS);
    wait_for(TIMEOUT, || have_gone_on().then_some(()))
        .ok_or_else(|| LocalGroupError::new("inserting rows", "a client gets no commit through"))
}

fn leader(group: &LocalGroup) -> Result<&Server> {
    let is_leader = |server: &&Server| {
        let sql = "SELECT is_leader FROM pg_stat_replication_health
            JOIN pg_stat_replication_members USING (member_id) WHERE is_self";
        query_one(server, &group.database, sql).unwrap_or(false)
    };
    wait_for(TIMEOUT, || group.servers.iter().find(is_leader))
        .ok_or_else(|| LocalGroupError::new("looking for the leader", "no member leads"))
}

/// Kills the leader while all clients commit, and returns it once all of them commit again.
fn kill_leader<'a>(
    group: &'a LocalGroup,
    commits: &[AtomicUsize],
    say: &mut dyn FnMut(&str),
) -> Result<&'a Server> {
    await_commits(commits)?;
    let leader = leader(group)?;
    say(&format!("kill -9 of the leader, member {}", leader.number));
    leader.kill()?;
    await_commits(commits)?;
    Ok(leader)
}

fn check_rows(server: &Server, database: &str, acknowledged: &[i64]) -> Result<()> {
    let step = "looking for the acknowledged rows";
    let sql = "SELECT count(*) FROM ledger WHERE id = ANY ($1)";
    let row = (server.connect(database)?.query_one(sql, &[&acknowledged]))
        .map_err(|e| LocalGroupError::on(server, step, db_error(&e)))?;
    let (found, all) = (row.get::<_, i64>(0), acknowledged.len());
    if usize::try_from(found) == Ok(all) {
        return Ok(());
    }
    let cause = format!("only {found} of {all} are there");
    Err(LocalGroupError::on(server, step, cause))
}

/// Kills the leader under load, starts it again, and looks for every acknowledged row on every
/// member.
pub fn run(group: &LocalGroup, say: &mut dyn FnMut(&str)) -> Result<()> {
    let table = "CREATE TABLE ledger (id bigint PRIMARY KEY)";
    group.servers[0].execute(&group.database, "creating a table", table)?;
    say("a client on each member inserts rows, and notes each commit that is acknowledged");
    let load = &Load::default();
    let commits = Vec::from_iter(group.servers.iter().map(|_| AtomicUsize::new(0)));
    let (killed, ledgers) = std::thread::scope(|scope| {
        let start = |(first, count)| scope.spawn(move || insert(group, first, load, count));
        let clients = Vec::from_iter(commits.iter().enumerate().map(start));
        let killed = kill_leader(group, &commits, say);
        load.is_over.store(true, Ordering::Relaxed);
        let ledgers = clients.into_iter().map(|client| client.join().ok());
        (killed, Option::<Vec<Ledger>>::from_iter(ledgers))
    });
    let killed = killed?;
    let ledgers =
        ledgers.ok_or_else(|| LocalGroupError::new("inserting rows", "a client has crashed"))?;
    let pause = ledgers.iter().map(|ledger| ledger.longest_pause).max();
    say(&format!(
        "all clients commit again; the longest pause was {:.1} s",
        pause.unwrap_or_default().as_secs_f64()
    ));

    say(&format!("starting member {} again", killed.number));
    killed.start(TIMEOUT)?;
    status::wait_online(killed, TIMEOUT)?;
    let acknowledged = Vec::from_iter(ledgers.into_iter().flat_map(|ledger| ledger.acknowledged));
    for server in &group.servers {
        check_rows(server, &group.database, &acknowledged)?;
    }
    say(&format!(
        "all {} acknowledged commits are on all three members",
        acknowledged.len()
    ));
    Ok(())
}
