//! Scripts at the console's API: with a bearer token, and without a login where the topology allows that.

use super::{ONE, address};
use farshore_live::world::{MIRROR, PRIMARY, SOON};
use farshore_live::{World, wait_for};
use farshore_wire::token::{self, TokenFile};
use serde_json::Value;

pub const PAUSE: &str = r#"{"action":"pause","region":"eu-west","length":"1h","reason":"a script"}"#;
const OPEN: [&str; 3] = ["GET /api/v1/lag", "GET /api/v1/status", "GET /api/v1/replication"];
const ACT: &str = "POST /api/v1/actions";

/// A script that calls the console.
pub struct Api {
    address: String,
    /// Empty if the script has no token.
    secret: String,
}

impl Api {
    fn anonymous(world: &World) -> Api {
        Api { address: address(world, "[console]", "listen"), secret: String::new() }
    }

    /// With a new token that these options of `token create` describe.
    pub fn with_token(world: &World, options: &str) -> Api {
        world.operate(PRIMARY, &format!("token create demo {options} --out script.token")).done();
        let file = TokenFile::read(&world.scratch("").join("script.token")).unwrap();
        Api { secret: file.material().token, ..Api::anonymous(world) }
    }

    /// The status and the body of the answer.
    pub fn send(&self, request: &str, body: &str) -> (u16, String) {
        let header = if self.secret.is_empty() { String::new() } else { format!("Authorization: Bearer {}\r\n", self.secret) };
        let answer = crate::lag::send(&self.address, request, &header, body);
        (answer[9..12].parse().unwrap(), answer.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    /// Carries out an action, and returns its job when that has ended.
    pub fn act(&self, action: Value) -> Value {
        let answer = |request: &str, body: &str| serde_json::from_str::<Value>(&self.send(request, body).1).ok();
        let id = wait_for("the console to begin", SOON, || answer(ACT, &action.to_string())?["id"].as_u64());
        wait_for("the action to end", SOON, || {
            answer(&format!("GET /api/v1/actions/{id}"), "").filter(|job| job["exit"].is_i64())
        })
    }

    /// The status of the answer, once the console has one.
    fn status(&self, request: &str) -> u16 {
        let body = if request == ACT { PAUSE } else { "" };
        wait_for(request, SOON, || Some(self.send(request, body).0).filter(|status| *status != 503))
    }
}

fn is_paused(world: &World) -> bool {
    world.replication_of(MIRROR)["state"] == "paused"
}

#[test]
fn a_token_reads_until_it_is_revoked_and_only_an_operator_s_acts() {
    let world = World::start(ONE);
    let (status, refusal) = Api::anonymous(&world).send(OPEN[0], "");
    assert!(status == 401 && refusal.contains("Bearer") && refusal.contains("anonymous_api"), "{status} {refusal}");
    let [reader, writer, operator] = ["--read-only", "--read-write", "--operator"].map(|access| Api::with_token(&world, access));
    assert_eq!([OPEN[0], OPEN[1], OPEN[2], "GET /api/v1/events"].map(|request| reader.status(request)), [200; 4]);
    assert_eq!([reader.status(ACT), writer.status(ACT), writer.status("GET /api/v1/actions/1")], [403; 3]);
    assert!(!is_paused(&world));
    assert_eq!(operator.status(ACT), 200);
    wait_for("the pause", SOON, || is_paused(&world).then_some(()));
    let resumed = world.operate(PRIMARY, "replication --json --reason over --target eu-west resume demo").done();
    assert!(resumed.json()[0]["done"] == true && resumed.stderr.contains("--reason has no effect") && !is_paused(&world));

    std::fs::write(world.scratch("team").join("file"), "").unwrap();
    world.operate(PRIMARY, "cp -r team demo:/team").done();
    for narrow in ["--read-only --subdir /team", "--read-only --from 10.1.0.0/16"] {
        assert_eq!(Api::with_token(&world, narrow).status(OPEN[0]), 403, "{narrow}");
    }
    let id = token::id_of(operator.secret.as_bytes()).unwrap();
    assert_eq!(Api { secret: token::secret(id, [0; 32]), ..Api::anonymous(&world) }.status(OPEN[0]), 401, "a guess");
    world.operate(PRIMARY, &format!("token revoke demo {id}")).done();
    assert_eq!([operator.status(OPEN[0]), operator.status(ACT)], [401; 2]);

    world.kill_region(PRIMARY);
    assert_eq!([reader.status(OPEN[0]), operator.status(OPEN[0])], [200, 401], "the mirror knows the tokens too");
    world.kill_region(MIRROR);
    assert_eq!(reader.send(OPEN[0], "").0, 503);
}

#[test]
fn anonymous_api_opens_three_routes_until_it_is_taken_out_of_the_topology() {
    const KEY: &str = "anonymous_api = true\n";
    let world = World::start_from(|| farshore_live::topology::made(ONE).replace("[console]\n", &format!("[console]\n{KEY}")));
    let api = Api::anonymous(&world);
    assert_eq!(OPEN.map(|request| api.status(request)), [200; 3]);
    assert_eq!(serde_json::from_str::<Value>(&api.send(OPEN[0], "").1).unwrap()["volume"], "demo");
    assert_eq!(["GET /", "GET /api/v1/tree", "GET /api/v1/events", ACT].map(|request| api.status(request)), [401; 4]);
    assert!(crate::lag::send(&api.address, OPEN[0], "X-Forwarded-For: 192.0.2.1\r\n", "").starts_with("HTTP/1.1 401"));
    world.edit_topology(|text| text.replace(KEY, ""));
    world.operate(PRIMARY, "apply").done();
    assert_eq!(OPEN.map(|request| api.status(request)), [401; 3]);
}
