//! Headless Chromium, driven by its DevTools protocol over a pipe: messages of JSON, each ended by a zero byte, on descriptors 3 and 4.

use crate::world::SOON;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Debian's package and program.
const PROGRAM: &str = "chromium-headless-shell";
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A browser with one tab. Dropping it ends all its processes.
pub struct Browser {
    child: Child,
    pipe: BufReader<UnixStream>,
    session: Value,
    calls: u64,
    /// Exceptions of the page's scripts, and what the page's policy has refused.
    faults: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Panics if the program is not installed.
    pub fn start() -> Browser {
        let (ours, theirs) = UnixStream::pair().expect("sockets can be made");
        let profile = tempfile::tempdir().expect("a temporary directory can be made");
        let mut command = Command::new(PROGRAM);
        // The tests run as root, for whom there is no sandbox. The browser sees only the console's own page.
        command.args([
            "--remote-debugging-pipe",
            "--no-sandbox",
            "--no-zygote",
            "--disable-gpu",
            "--no-proxy-server",
            "--hide-scrollbars",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        let descriptor = theirs.as_raw_fd();
        // SAFETY: between fork and exec it only duplicates descriptors. The detour keeps one that is 3 or 4 already from being closed.
        unsafe {
            command.pre_exec(move || {
                let above = libc::fcntl(descriptor, libc::F_DUPFD_CLOEXEC, 5);
                if libc::dup2(above, 3) < 0 || libc::dup2(above, 4) < 0 { Err(std::io::Error::last_os_error()) } else { Ok(()) }
            });
        }
        let child = command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let child = child.unwrap_or_else(|error| panic!("this test needs {PROGRAM} ({error}): `.ci/setup` installs it"));
        ours.set_read_timeout(Some(2 * SOON)).expect("the time is not 0");
        let mut browser =
            Browser { child, pipe: BufReader::new(ours), session: Value::Null, calls: 0, faults: vec![], _profile: profile };
        let tab = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        browser.session =
            browser.call("Target.attachToTarget", json!({ "targetId": tab["targetId"], "flatten": true }))["sessionId"].take();
        browser.call("Runtime.enable", json!({}));
        browser.call("Log.enable", json!({}));
        // A screen of 1920 by 1080, less the browser's bars.
        browser.resize(1920, 940);
        browser
    }

    fn try_call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": params });
        if !self.session.is_null() {
            call["sessionId"] = self.session.clone();
        }
        self.pipe.get_mut().write_all(format!("{call}\0").as_bytes()).expect("the browser listens");
        loop {
            let mut bytes = vec![];
            self.pipe.read_until(0, &mut bytes).expect("the browser answers");
            let message: Value =
                serde_json::from_slice(bytes.strip_suffix(&[0]).expect("the browser runs")).expect("it speaks JSON");
            if message["id"] == self.calls {
                return message;
            }
            if message["method"] == "Runtime.exceptionThrown" || message["params"]["entry"]["source"] == "security" {
                self.faults.push(message["params"].to_string());
            }
        }
    }

    /// Calls a method of the protocol, and returns its result.
    pub fn call(&mut self, method: &str, params: Value) -> Value {
        let mut answer = self.try_call(method, params);
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].take()
    }

    pub fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url.trim() }));
    }

    pub fn resize(&mut self, width: u32, height: u32) {
        self.call(
            "Emulation.setDeviceMetricsOverride",
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false }),
        );
    }

    /// `light` or `dark`.
    pub fn prefer(&mut self, scheme: &str) {
        self.call("Emulation.setEmulatedMedia", json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }));
    }

    /// The value of an expression, or of its promise; `null` if it fails. Panics if the page itself has had a fault.
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let value = self.try_call("Runtime.evaluate", params)["result"]["result"]["value"].take();
        assert!(self.faults.is_empty(), "the page has a fault: {:?}", self.faults);
        value
    }

    /// Returns the visible text of the elements that a selector finds.
    pub fn text(&mut self, selector: &str) -> String {
        let text =
            self.evaluate(&format!("[...document.querySelectorAll({})].map(it => it.innerText).join('\\n')", json!(selector)));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until `is_so` holds. Panics with the page's text after a minute.
    #[track_caller]
    pub fn until(&mut self, what: &str, mut is_so: impl FnMut(&mut Browser) -> bool) {
        let end = Instant::now() + SOON;
        while !is_so(self) {
            assert!(Instant::now() < end, "the page does not show {what}:\n{}", self.text("body"));
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Waits until the elements show all these words.
    #[track_caller]
    pub fn shows(&mut self, selector: &str, words: &[&str]) {
        self.until(&format!("{words:?} in {selector}"), |browser| {
            let text = browser.text(selector);
            words.iter().all(|word| text.contains(word))
        });
    }

    /// Presses and releases `Tab`, `Enter` or `Escape`.
    pub fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Tab" => (9, ""),
            "Enter" => (13, "\r"),
            _ => (27, ""),
        };
        for kind in ["keyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text }));
        }
    }

    /// Presses `Tab` until the link, button or field with this label has the focus. The tests use no mouse, so they show that none is needed.
    #[track_caller]
    pub fn focus(&mut self, label: &str) {
        let focused = "(it => it.name || (it.matches('a, button') && it.textContent))(document.activeElement)";
        self.until(&format!("{label:?} to the keyboard"), |browser| {
            (0..100).any(|_| {
                browser.evaluate(focused) == label || {
                    browser.press("Tab");
                    false
                }
            })
        });
    }

    #[track_caller]
    pub fn activate(&mut self, label: &str) {
        self.focus(label);
        self.press("Enter");
    }

    /// Types into the field of this name, or chooses in its list.
    #[track_caller]
    pub fn fill(&mut self, name: &str, text: &str) {
        self.focus(name);
        self.evaluate("document.activeElement.select()");
        for letter in text.chars() {
            self.call("Input.dispatchKeyEvent", json!({ "type": "char", "text": letter.to_string() }));
        }
    }

    /// Writes `NAME.png` into the directory `$FARSHORE_PICTURES`, if that is set.
    pub fn picture(&mut self, name: &str) {
        let Some(directory) = std::env::var_os("FARSHORE_PICTURES").map(std::path::PathBuf::from) else { return };
        let encoded = self.call("Page.captureScreenshot", json!({}))["data"].take();
        let bytes: Vec<u8> =
            serde_json::from_value(self.evaluate(&format!("[...atob({encoded})].map(it => it.charCodeAt())"))).expect("bytes");
        std::fs::write(directory.join(format!("{name}.png")), bytes).expect("$FARSHORE_PICTURES can be written");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // SAFETY: the call has no preconditions. The group is the browser's, whose process is not reaped yet.
        unsafe { libc::killpg(self.child.id() as libc::pid_t, libc::SIGKILL) };
        let _ = self.child.wait();
    }
}
