// Runs Azurite, Microsoft's imitation of Azure's storage, as `process.rs` describes. The account `farshore` has the container `shore`.
//
// With a certificate and its key as further arguments, Azurite speaks HTTPS and takes tokens, and an imitation of Entra ID issues them.

const crypto = require("crypto");
const fs = require("fs");
const http = require("http");
const https = require("https");
const path = require("path");
const readline = require("readline");
const { buffer } = require("stream/consumers");

const [directory, certificate, certificateKey] = process.argv.slice(2);
const ACCOUNT = "farshore";
const KEY = crypto.randomBytes(64);
const FAR = "2999-01-01T00:00:00Z";

const writeKeys = (name, text) => fs.writeFileSync(path.join(directory, `${name}.keys`), `${text}\n`);

// Makes a shared access signature of the account with these rights and this end.
function sas(sp, se) {
  const [sv, ss, srt] = ["2019-12-12", "b", "sco"];
  const signed = [ACCOUNT, sp, ss, srt, "", se, "", "", sv, ""].join("\n");
  return new URLSearchParams({ sv, ss, srt, sp, se, sig: crypto.createHmac("sha256", KEY).update(signed).digest("base64") });
}

// Starts Azurite from the package whose program is on the path, and returns its URL.
async function azurite() {
  const program = process.env.PATH.split(":").map((folder) => path.join(folder, "azurite-blob")).find(fs.existsSync);
  if (!program) process.exit(1);
  process.env.AZURITE_ACCOUNTS = `${ACCOUNT}:${KEY.toString("base64")}`;
  const flags = "--inMemoryPersistence --disableTelemetry --skipApiVersionCheck --silent --blobHost 127.0.0.1 --blobPort 0".split(" ");
  const secure = certificate ? ["--oauth", "basic", "--cert", certificate, "--key", certificateKey] : [];
  process.argv.splice(2, Infinity, ...flags, ...secure);
  const { BlobServerFactory } = require(path.join(fs.realpathSync(program), "../BlobServerFactory"));
  const server = await new BlobServerFactory().createServer();
  await server.start();
  return new URL(server.getHttpServerAddress());
}

// Sends a request about the container with all rights.
async function call(server, method, rest, headers, body) {
  const url = new URL(`/${ACCOUNT}/shore${rest}${sas("rwdlc", FAR)}`, server);
  const options = { method, headers, agent: false, rejectUnauthorized: false };
  const answer = await new Promise((done) => (certificate ? https : http).request(url, options, done).end(body));
  const content = await buffer(answer);
  if (answer.statusCode >= 300) throw new Error(`${method} ${rest}: ${content}`);
  return [answer.headers, content];
}

async function rot(server, name) {
  const [headers, content] = await call(server, "GET", `/${name}?`);
  const metadata = Object.fromEntries(Object.entries(headers).filter(([header]) => header.startsWith("x-ms-meta-")));
  content[0] ^= 1;
  await call(server, "PUT", `/${name}?`, { ...metadata, "x-ms-blob-type": "BlockBlob" }, content);
}

// Answers a request for a token as Entra ID documents it. Azurite looks at a token's claims, and not at its signature.
async function issue(request, answer) {
  const form = new URLSearchParams(String(await buffer(request)));
  if (form.get("client_secret") === "canary-outage") return answer.writeHead(503).end("<html>Service Unavailable</html>");
  if (form.get("client_secret") !== "canary-owner") {
    const code = form.get("client_secret") === "canary-expired" ? 7000222 : 7000215;
    return answer.writeHead(401).end(JSON.stringify({ error_codes: [code], error_description: `AADSTS${code}: refused` }));
  }
  const now = Math.floor(Date.now() / 1000);
  const aud = form.get("scope").replace("/.default", "");
  const claims = { aud, iss: "https://sts.windows.net/tenant/", iat: now, nbf: now - 60, exp: now + 3600 };
  const parts = [{ alg: "RS256", typ: "JWT" }, claims, "unsigned"].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"));
  answer.end(JSON.stringify({ token_type: "Bearer", expires_in: 3600, access_token: parts.join(".") }));
}

async function entra() {
  const server = https.createServer({ cert: fs.readFileSync(certificate), key: fs.readFileSync(certificateKey) }, issue);
  await new Promise((done) => server.listen(0, "127.0.0.1", done));
  const application = `authority_host=https://127.0.0.1:${server.address().port}\ntenant_id=tenant\nclient_id=application`;
  for (const name of ["owner", "wrong", "expired", "outage"]) writeKeys(name, `${application}\nclient_secret=canary-${name}`);
}

async function main() {
  const server = await azurite();
  await call(server, "PUT", "?restype=container&");
  writeKeys("owner", `access_key=${ACCOUNT}\nsecret_key=${KEY.toString("base64")}`);
  writeKeys("wrong", `access_key=${ACCOUNT}\nsecret_key=canary00`);
  writeKeys("sas", `sas=?${sas("rwdlc", FAR)}`);
  writeKeys("no_listing", `sas=${sas("rwdc", FAR)}`);
  writeKeys("expired", `sas=${sas("rwdlc", "2020-01-01T00:00:00Z")}`);
  if (certificate) await entra();
  console.log(JSON.stringify({ main: server.host }));
  for await (const name of readline.createInterface({ input: process.stdin })) {
    await rot(server, name);
    console.log();
  }
  fs.rmSync(directory, { recursive: true, force: true });
  process.exit(0);
}

main();
