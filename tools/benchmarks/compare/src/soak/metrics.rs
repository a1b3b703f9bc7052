//! Scrapes the metrics of the permanent node with the monitor's certificate, as Prometheus does.

use std::io::{self, Write};

use raftkv_tls::Certificates;

use super::tls_stream::TlsStream;

const EXPIRY_METRIC: &str = "raftkv_certificate_expiry_timestamp_seconds ";
/// A busy node may miss a few scrapes.
const FAILURES_IN_A_ROW_MAX: u32 = 10;

pub struct Monitor {
    address: String,
    certificates: Certificates,
    failures_in_a_row: u32,
    /// The error that has ended too long a row of failures.
    outage: Option<io::Error>,
}

impl Monitor {
    pub fn new(address: String, certificates: Certificates) -> Monitor {
        Monitor { address, certificates, failures_in_a_row: 0, outage: None }
    }

    /// Returns `None` if the scrape fails.
    pub fn count_series(&mut self) -> Option<f64> {
        match self.scrape() {
            Ok(text) => {
                self.failures_in_a_row = 0;
                Some(text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count() as f64)
            }
            Err(error) => {
                self.failures_in_a_row += 1;
                if self.failures_in_a_row == FAILURES_IN_A_ROW_MAX {
                    self.outage = Some(error);
                }
                None
            }
        }
    }

    /// Returns a sentence about all scrapes.
    pub fn result(&self) -> Result<String, String> {
        match &self.outage {
            Some(error) => Err(format!("{FAILURES_IN_A_ROW_MAX} scrapes of the metrics failed in a row: {error}")),
            None => Ok("node 1 served its metrics throughout".to_string()),
        }
    }

    /// The end of the certificate that the node uses, in seconds since 1970.
    pub fn certificate_expiry_s(&self) -> io::Result<f64> {
        let text = self.scrape()?;
        let expiry_s = text.lines().find_map(|line| line.strip_prefix(EXPIRY_METRIC)?.parse().ok());
        expiry_s.ok_or_else(|| io::Error::other(format!("the metrics lack {EXPIRY_METRIC}")))
    }

    fn scrape(&self) -> io::Result<String> {
        let mut stream = TlsStream::connect(&self.address, &self.certificates)?;
        // With HTTP/1.0, the body has no chunks, and ends with the connection.
        stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n", self.address).as_bytes())?;
        let response = io::read_to_string(stream)?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_string()),
            _ => Err(io::Error::other(format!("GET /metrics gave {:?}", response.lines().next().unwrap_or_default()))),
        }
    }
}
