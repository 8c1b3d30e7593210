//! A small blocking HTTP client.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value;

use crate::PATIENCE;

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// By lower-case name.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Checks that this is an error with this status, and returns its text.
    pub fn error(&self, status: u16) -> String {
        let answer = self.json();
        assert_eq!((self.status, &answer["status"]), (status, &Value::from(status)), "{answer}");
        answer["error"].as_str().unwrap().to_owned()
    }
}

/// A connection to the HTTP server of a node.
pub struct Http {
    stream: BufReader<TcpStream>,
}

impl Http {
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        Self::over(TcpStream::connect(address)?)
    }

    /// Uses an open connection, for example one from another network namespace.
    pub fn over(stream: TcpStream) -> io::Result<Self> {
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Sends a request. Returns the status and the JSON of the answer, or `Null` if it is empty.
    pub fn request(&mut self, method: &str, path: &str, body: Option<&Value>) -> io::Result<(u16, Value)> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let answer = self.exchange(method, path, "content-type: application/json\r\n", body.as_bytes())?;
        let value = if answer.body.is_empty() { Value::Null } else { serde_json::from_slice(&answer.body)? };
        Ok((answer.status, value))
    }

    /// Sends a request with additional header lines. Each line must end with CRLF.
    pub fn exchange(&mut self, method: &str, path: &str, lines: &str, body: &[u8]) -> io::Result<Answer> {
        let length = format!("{lines}content-length: {}\r\n", body.len());
        self.send_head(method, path, &length)?;
        self.stream.get_mut().write_all(body)?;
        self.answer(method)
    }

    /// Sends the head of a request. The caller must send the body.
    pub fn send_head(&mut self, method: &str, path: &str, lines: &str) -> io::Result<()> {
        let head = format!("{method} {path} HTTP/1.1\r\nhost: localhost\r\n{lines}\r\n");
        self.stream.get_mut().write_all(head.as_bytes())
    }

    /// Sends a part of a request body.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    pub fn answer(&mut self, method: &str) -> io::Result<Answer> {
        let (status, headers) = self.answer_head()?;
        let length = headers.get("content-length").filter(|_| method != "HEAD" && status != 304);
        let length = length.map_or(Ok(0), |text| text.parse()).map_err(io::Error::other)?;
        let mut body = vec![0; length];
        self.stream.read_exact(&mut body)?;
        Ok(Answer { status, headers, body })
    }

    /// Reads the status and the headers of an answer, but not its body.
    pub fn answer_head(&mut self) -> io::Result<(u16, BTreeMap<String, String>)> {
        let status = self.line()?;
        let status = status.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.ok_or_else(|| io::Error::other("no status"))?;
        let mut headers = BTreeMap::new();
        loop {
            let line = self.line()?;
            let Some((name, value)) = line.split_once(':') else { break };
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        Ok((status, headers))
    }

    /// Reads until the node closes the connection.
    pub fn rest(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.stream.read_to_end(&mut bytes).map(|_| bytes)
    }

    /// Reads the next line of a head or of an event stream.
    pub fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        if self.stream.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(line.trim_end().to_owned())
    }
}
