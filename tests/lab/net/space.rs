//! Network namespaces. Threads can enter them, and they are deleted on drop.
//!
//! A new namespace has only a loopback interface. No namespace is ever connected to the network of this machine.

use std::fs::File;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Prefix of the names of all namespaces. The process id follows.
const PREFIX: &str = "peatlab";

/// Runs a command. Panics with its output if it fails.
pub fn run(command: &str) {
    try_run(command).unwrap_or_else(|error| panic!("{error}"));
}

fn try_run(command: &str) -> Result<String, String> {
    let mut words = command.split_whitespace();
    let program = words.next().unwrap();
    let output = Command::new(program).args(words).output().map_err(|error| format!("{command}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{command}: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// Returns why the scenarios cannot run here, or `None` if they can.
pub fn missing() -> Option<String> {
    if !peat_mesh_testing::is_root() {
        return Some("cannot create network namespaces without root".to_owned());
    }
    for tool in ["ip -V", "iptables -V"] {
        if let Err(error) = try_run(tool) {
            return Some(format!("a tool is missing ({error})"));
        }
    }
    let probe = Space::try_new("probe");
    probe.err().map(|error| format!("cannot create network namespaces here ({error})"))
}

/// Deletes the namespaces of earlier runs that did not clean up, and kills the processes in them.
pub fn sweep() {
    for line in try_run("ip netns list").unwrap_or_default().lines() {
        let name = line.split_whitespace().next().unwrap_or_default();
        let Some(pid) = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').nth(1)) else { continue };
        if Path::new("/proc").join(pid).exists() {
            continue;
        }
        for left in try_run(&format!("ip netns pids {name}")).unwrap_or_default().split_whitespace() {
            let _ = try_run(&format!("kill -KILL {left}"));
        }
        let _ = try_run(&format!("ip netns del {name}"));
    }
}

/// One network namespace.
pub struct Space {
    pub name: String,
}

impl Space {
    pub fn new(label: &str) -> Self {
        Self::try_new(label).unwrap_or_else(|error| panic!("{error}"))
    }

    fn try_new(label: &str) -> Result<Self, String> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let space = Self { name: format!("{PREFIX}-{}-{number}-{label}", std::process::id()) };
        try_run(&format!("ip netns add {}", space.name))?;
        try_run(&format!("ip -n {} link set lo up", space.name))?;
        Ok(space)
    }

    /// Runs `ip` with these arguments in the namespace.
    pub fn ip(&self, words: &str) {
        run(&format!("ip -n {} {words}", self.name));
    }

    /// Runs a command in the namespace.
    pub fn exec(&self, command: &str) {
        run(&format!("ip netns exec {} {command}", self.name));
    }

    /// Calls `act` on a new thread in the namespace. The sockets that it returns stay in the namespace.
    pub fn within<T: Send>(&self, act: impl FnOnce() -> T + Send) -> T {
        let file = File::open(Path::new("/run/netns").join(&self.name)).unwrap();
        let enter_and_act = || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            act()
        };
        thread::scope(|scope| scope.spawn(enter_and_act).join().unwrap())
    }

    pub fn connect(&self, to: SocketAddr) -> std::io::Result<TcpStream> {
        self.within(|| TcpStream::connect(to))
    }

    pub fn udp(&self, at: SocketAddr) -> UdpSocket {
        self.within(|| UdpSocket::bind(at)).unwrap()
    }

    /// Writes a kernel setting that each namespace has for itself, such as `ipv4/ip_forward`.
    pub fn set(&self, setting: &str, value: &str) {
        self.within(|| std::fs::write(Path::new("/proc/sys/net").join(setting), value)).unwrap();
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        let _ = try_run(&format!("ip netns del {}", self.name));
    }
}
