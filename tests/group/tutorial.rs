//! A newcomer's first steps: the demo, README's session and the tutorial. The commands of the pages
//! run as they are written, and print what the pages show. Only the ports are replaced.

use local_group::group::{GROUP_PORT_OFFSET, reachable_programs};
use local_group::server::wait_for;
use local_group::{Account, LocalGroup};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use support::{TIMEOUT, bin_dir, checkout, options};

/// The prompts of the page: that of the shell, and those of two sessions of psql.
const SHELL: &str = "$ ";
const SESSIONS: [&str; 2] = ["A> ", "B> "];
/// Begins the line that a terminal prints after each command. The exit status follows.
const END: &str = "end of command: ";

struct Step {
    /// `None` for output alone, which is that of the session that has waited.
    prompt: Option<&'static str>,
    command: String,
    output: Vec<String>,
}

/// The steps in the page's `console` blocks. A command goes on while its quotes or braces are open.
fn steps(page: &str) -> Vec<Step> {
    let is_open = |command: &str| {
        let count = |sign| command.matches(sign).count();
        count('\'') % 2 == 1 || count('{') > count('}')
    };
    let mut steps = Vec::new();
    for block in page.split("```console\n").skip(1) {
        let mut own: Vec<Step> = Vec::new();
        for line in block.lines().take_while(|line| *line != "```") {
            let prompt = (SESSIONS.into_iter().chain([SHELL])).find(|p| line.starts_with(p));
            match (prompt, own.last_mut()) {
                (None, Some(step)) if is_open(&step.command) => {
                    step.command.extend(["\n", line]);
                }
                (None, Some(step)) => step.output.push(line.into()),
                (None, None) => own.push(Step {
                    prompt,
                    command: String::new(),
                    output: vec![line.into()],
                }),
                (Some(text), _) => own.push(Step {
                    prompt,
                    command: line[text.len()..].into(),
                    output: Vec::new(),
                }),
            }
        }
        steps.append(&mut own);
    }
    steps
}

/// The reader's folder. It shows the members' logs after a failure.
struct Home(PathBuf);

impl Drop for Home {
    fn drop(&mut self) {
        if let Ok(Err(error)) = LocalGroup::open(&self.0.join("play")).map(LocalGroup::purge) {
            eprintln!("{error}");
        }
        for member in 1..=3 {
            let data = self.0.join(format!("tutorial/m{member}"));
            if let Ok(log) = fs::read_to_string(data.with_extension("log")) {
                eprintln!("--- log of m{member} ---\n{log}");
            }
            // A server whose `pgr run` was killed stops by itself.
            let has_stopped = || (!data.join("postmaster.pid").exists()).then_some(());
            wait_for(TIMEOUT, has_stopped);
        }
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cleaning up {}: {error}", self.0.display());
        }
    }
}

/// A shell or a psql that reads commands. All that it has started ends with it.
struct Terminal {
    process: Child,
    lines: Receiver<String>,
    /// The command that prints [`END`].
    end: String,
}

impl Terminal {
    fn open(home: &Path, bin: &Path, program: &str, end: String) -> Terminal {
        let account = Account::for_dir(home).expect("an account");
        let mut process = (account.command("/bin/bash", home))
            .args(["-c", &format!("exec {program} 2>&1")])
            .env("PATH", format!("{}:/usr/bin:/bin", bin.display()))
            .env("PSQLRC", "/dev/null")
            .env_remove("PGR_BINDIR")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("bash");
        let output = BufReader::new(process.stdout.take().expect("a pipe"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            (output.lines().map_while(Result::ok)).try_for_each(|line| sender.send(line))
        });
        Terminal {
            process,
            lines,
            end,
        }
    }

    fn send(&mut self, command: &str) {
        let input = self.process.stdin.as_mut().expect("a pipe");
        writeln!(input, "{command}\n{}", self.end).expect(command);
    }

    /// The output of the last command, and whether it has succeeded.
    fn answer(&self) -> (Vec<String>, bool) {
        let mut output = Vec::new();
        loop {
            let line = self.lines.recv_timeout(TIMEOUT);
            let line = line.unwrap_or_else(|e| panic!("{e}, after {output:#?}"));
            match line.strip_prefix(END) {
                Some(status) => return (output, status == "0"),
                // The shell's notice of a job that was killed comes with any later command.
                None if line.starts_with("bash: line") && line.contains(" Killed ") => {}
                None => output.push(line),
            }
        }
    }

    fn run(&mut self, command: &str) -> (Vec<String>, bool) {
        self.send(command);
        self.answer()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let group = Pid::from_raw(self.process.id().cast_signed());
        let _ = killpg(group, Signal::SIGKILL);
        let _ = self.process.wait();
    }
}

fn exact(output: &[String]) -> Vec<&str> {
    let lines = output.iter().map(|line| line.trim_end());
    lines.filter(|line| !line.is_empty()).collect()
}

fn is_time_or_none(cell: &str) -> bool {
    let is_time = |(count, unit): (&str, &str)| {
        count.parse::<f64>().is_ok() && ["ms", "s", "min", "h", "days"].contains(&unit)
    };
    ["-", "over a year"].contains(&cell) || cell.split_once(' ').is_some_and(is_time)
}

/// The words of a report, without what differs between runs: its figures and units, which member
/// leads, and which of two has become member 2. So the order of the words does not count.
fn outline(output: &[String]) -> Vec<String> {
    // Each table ends with a time that only recent commits give: a member's delay, and how long
    // its log lasts. It has any unit, or is none.
    let mut column = None;
    let lines = output.iter().map(|line| {
        let cut = column.filter(|_| line.starts_with(|c: char| c.is_ascii_digit()));
        column = line.find("log lasts").or(line.find("delay")).or(column);
        let (kept, lasts) = line.split_at(cut.unwrap_or(line.len()));
        assert!(lasts.is_empty() || is_time_or_none(lasts.trim()), "{line}");
        kept
    });
    let words = lines.flat_map(|line| line.split_whitespace().enumerate());
    let mut words = Vec::from_iter(words.map(|word| match word {
        // A row begins with the number of its member.
        (0, "3") => "2".into(),
        (_, rule) if rule.starts_with("--") => "--".into(),
        (0, word) => word.into(),
        (_, "ms") => "s".into(),
        (_, "MB" | "TB") => "GB".into(),
        // The offset of a clock has either sign.
        (_, word) if word.len() > 1 && word.starts_with(['+', '-']) => "+".into(),
        (_, word) => word.replace(|c: char| c.is_ascii_digit(), ""),
    }));
    words.sort();
    words
}

/// An empty folder, the programs that its owner can run, and a shell in it.
fn newcomer(name: &str) -> (Home, PathBuf, Terminal) {
    let name = format!("pgr-test-{name}-{}", std::process::id());
    let home = Home(std::env::temp_dir().join(name));
    fs::create_dir(&home.0).expect("a folder");
    let account = Account::for_dir(&home.0).expect("an account");
    account.own(&home.0).expect("chown");
    let bin = reachable_programs(&bin_dir(), &home.0, &account).expect("the programs");
    let shell = Terminal::open(&home.0, &bin, "bash", format!("echo \"{END}$?\""));
    (home, bin, shell)
}

#[test]
fn the_demo_kills_the_leader_and_finds_every_acknowledged_commit() {
    let (_home, _, mut shell) = newcomer("demo");
    let port = options(3).port;
    let (printed, has_succeeded) = shell.run(&format!("TMPDIR=$PWD pgr demo -T 1 -p {port}"));
    assert!(has_succeeded, "{printed:#?}");
    let mut lines = printed.iter();
    for words in [
        "kill -9 of the leader",
        "the longest pause was",
        "acknowledged commits are on all three members",
        "pgr up -D",
    ] {
        let is_said = lines.any(|line| line.contains(words));
        assert!(is_said, "{words}: {printed:#?}");
    }
}

#[test]
fn the_session_of_the_readme_prints_what_it_shows() {
    follow("README.md", 10);
}

#[test]
fn the_tutorial_prints_what_its_page_shows() {
    follow("docs/tutorial.md", 26);
}

fn follow(page: &str, least_steps: usize) {
    // The page's ports end in the number of the member, and those of a test begin at a full ten.
    let port = options(3).port;
    assert!(port.is_multiple_of(10), "{port}");
    let page = fs::read_to_string(checkout().join(page)).expect(page);
    let clients = format!("{}", port / 10);
    let members = format!("{}", (port + GROUP_PORT_OFFSET) / 10);
    let pieces = page
        .split("550")
        .map(|piece| piece.replace("750", &members));
    let steps = steps(&Vec::from_iter(pieces).join(&clients));
    assert!(steps.len() >= least_steps, "the page is misread");

    let (home, bin, mut shell) = newcomer(&format!("page-{port}"));
    let (mut sessions, mut waiting) = (BTreeMap::new(), None);

    for Step {
        prompt,
        command,
        output: shown,
    } in &steps
    {
        let opened = (SESSIONS.into_iter()).find(|p| command.ends_with(&format!("PROMPT1='{p}'")));
        if let Some(prompt) = opened {
            let session = Terminal::open(&home.0, &bin, command, format!("\\echo '{END}0'"));
            sessions.insert(prompt, session);
            continue;
        }
        let (mut printed, has_succeeded) = match *prompt {
            // These show a state that takes a moment to come about. A reader would ask again.
            Some(SHELL) if command.starts_with("pgr status") || command.contains("pg_stat_") => {
                let mut last = Vec::new();
                let is_shown = wait_for(TIMEOUT, || {
                    last = shell.run(command).0;
                    (outline(&last) == outline(shown)).then_some(())
                });
                assert!(is_shown.is_some(), "{command}:\n{}", last.join("\n"));
                continue;
            }
            Some(SHELL) => shell.run(command),
            Some(prompt) if shown.is_empty() => {
                sessions.get_mut(prompt).expect(prompt).send(command);
                waiting = Some(prompt);
                continue;
            }
            Some(prompt) => sessions.get_mut(prompt).expect(prompt).run(command),
            None => sessions[waiting.take().expect("a session that waits")].answer(),
        };
        assert!(has_succeeded, "{command}: {printed:#?}");
        if command.contains("pgr wait") {
            // Only a slow machine gets these.
            printed.retain(|line| !line.starts_with("pgr: still at it after"));
        }
        if command.starts_with("pgr verify") {
            assert_eq!(outline(&printed), outline(shown), "{printed:#?}");
        } else {
            assert_eq!(exact(&printed), exact(shown), "{command}");
        }
    }
    assert_eq!(waiting, None);
}
