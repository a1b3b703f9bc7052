//! Headless Chromium, through the WebDriver protocol of chromedriver.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};

use crate::common::{eventually, free_ports};

const DESKTOP: u32 = 1280;
const PHONE: u32 = 360;

/// WebDriver's keys Ctrl-A and Backspace.
const CLEAR: &str = "\u{e009}a\u{e000}\u{e003}";
const ENTER: &str = "\u{e007}";
pub const ESCAPE: &str = "\u{e00c}";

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
        self.post_unless(path, &body, &[]).unwrap()
    }

    /// `None`: the driver has answered with one of the `transient` errors.
    #[track_caller]
    fn post_unless(&self, path: &str, body: &Value, transient: &[&str]) -> Option<Value> {
        let mut curl = Command::new("curl");
        curl.args(["-qsm", "120", "--noproxy", "*", "-d", &body.to_string(), &format!("{}/{path}", self.address)]);
        let mut answer: Value = serde_json::from_slice(&curl.output().unwrap().stdout).unwrap();
        if transient.iter().any(|error| answer["value"]["error"] == *error) {
            return None;
        }
        assert!(answer["value"]["error"].is_null(), "{path} {body}: {}", answer["value"]["message"]);
        Some(answer["value"].take())
    }

    pub fn evaluate(&self, expression: &str) -> Value {
        self.post("execute/sync", json!({ "script": format!("return {expression}"), "args": [] }))
    }

    #[track_caller]
    pub fn awaits(&self, condition: &str) {
        eventually(condition, || self.evaluate(condition) == true);
    }

    /// Waits until the element is visible and has the text. The page must then fit the width of the screen.
    #[track_caller]
    pub fn shows(&self, selector: &str, text: &str) {
        let element = format!("document.querySelector({})", json!(selector));
        self.awaits(&format!("{element}?.checkVisibility() && {element}.innerText.includes({})", json!(text)));
        let fits =
            "[...document.querySelectorAll('html, dialog, .scrolled')].every((it) => it.scrollWidth <= it.clientWidth)";
        eventually(&format!("the page fits the screen while it shows {text:?}"), || self.evaluate(fits) == true);
    }

    /// Also searches the hidden parts of the page.
    pub fn contains(&self, text: &str) -> bool {
        self.evaluate("document.body.outerHTML").as_str().unwrap().contains(text)
    }

    /// Live content may replace or cover the element after the search. The action then has no effect, and is repeated.
    #[track_caller]
    fn act_on(&self, selector: &str, action: &str, body: Value) {
        let transient =
            ["no such element", "stale element reference", "element not interactable", "element click intercepted"];
        let search = json!({ "using": "css selector", "value": selector });
        self.awaits(&format!("document.querySelector({})?.checkVisibility()", json!(selector)));
        eventually(&format!("{action} on {selector}"), || {
            let Some(found) = self.post_unless("element", &search, &transient) else { return false };
            let id = found.as_object().and_then(|found| found.values().next()?.as_str()).unwrap();
            self.post_unless(&format!("element/{id}/{action}"), &body, &transient).is_some()
        });
    }

    /// `answer` is `accept` or `dismiss`.
    #[track_caller]
    pub fn answer_alert(&self, answer: &str) {
        eventually("an alert opens", || {
            self.post_unless(&format!("alert/{answer}"), &json!({}), &["no such alert"]).is_some()
        });
    }

    #[track_caller]
    pub fn click(&self, selector: &str) {
        self.act_on(selector, "click", json!({}));
    }

    /// Uses a link or a button by keyboard. Unlike a click, this can't miss while live content moves the element.
    #[track_caller]
    pub fn press(&self, selector: &str) {
        self.type_in(selector, ENTER);
    }

    #[track_caller]
    pub fn click_and_confirm(&self, selector: &str) {
        self.click(selector);
        self.answer_alert("accept");
    }

    #[track_caller]
    pub fn type_in(&self, selector: &str, text: &str) {
        self.act_on(selector, "value", json!({ "text": text }));
    }

    #[track_caller]
    pub fn replace_text(&self, selector: &str, text: &str) {
        self.type_in(selector, &format!("{CLEAR}{text}"));
    }

    pub fn reload(&self) {
        self.post("refresh", json!({}));
    }

    pub fn set_width(&self, width: u32) {
        let params = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width == PHONE });
        self.post("goog/cdp/execute", json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": params }));
    }

    pub fn at_both_widths(&self, mut check: impl FnMut()) {
        for width in [DESKTOP, PHONE] {
            self.set_width(width);
            check();
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Ignores an error, because the driver may have ended already.
        let _ = kill_process_group(Pid::from_child(&self.driver), Signal::KILL);
        let _ = self.driver.wait();
    }
}
