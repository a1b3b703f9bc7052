//! Headless Chromium, through the WebDriver protocol of chromedriver.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use crate::common::free_ports;
use crate::common::site::eventually;

pub struct Browser {
    driver: Child,
    address: String,
}

impl Browser {
    pub fn open(page: &str, profile: &Path) -> Browser {
        let port = free_ports(1)[0];
        let driver =
            Command::new("chromedriver").arg(format!("--port={port}")).stdout(Stdio::null()).process_group(0).spawn();
        let mut browser = Browser { driver: driver.unwrap(), address: format!("127.0.0.1:{port}") };
        eventually("chromedriver listens", || std::net::TcpStream::connect(&browser.address).is_ok());
        let args = [
            "headless",
            "no-sandbox",
            "disable-gpu",
            "disable-dev-shm-usage",
            "no-proxy-server",
            "disable-component-update",
            "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            &format!("user-data-dir={}", profile.display()),
        ];
        let session = browser
            .post("session", json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": { "args": args } } } }));
        browser.address += &format!("/session/{}", session["sessionId"].as_str().unwrap());
        browser.post("url", json!({ "url": page }));
        browser
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: Value) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-qsm", "120", "--noproxy", "*", "-d", &body.to_string(), &format!("{}/{path}", self.address)]);
        let mut answer: Value = serde_json::from_slice(&curl.output().unwrap().stdout).unwrap();
        assert!(answer["value"]["error"].is_null(), "{path} {body}: {}", answer["value"]["message"]);
        answer["value"].take()
    }

    pub fn evaluate(&self, expression: &str) -> Value {
        self.post("execute/sync", json!({ "script": format!("return {expression}"), "args": [] }))
    }

    #[track_caller]
    pub fn shows(&self, selector: &str, text: &str) {
        let content = format!("document.querySelector({selector:?})?.innerText");
        eventually(text, || self.evaluate(&content).as_str().is_some_and(|content| content.contains(text)));
    }

    fn element(&self, selector: &str) -> String {
        let found = self.post("element", json!({ "using": "css selector", "value": selector }));
        format!("element/{}", found.as_object().and_then(|found| found.values().next()?.as_str()).unwrap())
    }

    pub fn click(&self, selector: &str) {
        self.post(&format!("{}/click", self.element(selector)), json!({}));
    }

    pub fn type_in(&self, selector: &str, text: &str) {
        self.post(&format!("{}/value", self.element(selector)), json!({ "text": text }));
    }

    pub fn become_phone(&self) {
        let params = json!({ "width": 360, "height": 800, "deviceScaleFactor": 1, "mobile": true });
        self.post("goog/cdp/execute", json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": params }));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Ignores an error, because the driver may have ended already.
        let _ = kill_process_group(Pid::from_child(&self.driver), Signal::KILL);
        let _ = self.driver.wait();
    }
}
