#!/usr/bin/env bash
# Runs MinIO or SeaweedFS on loopback, as `process.rs` describes. Neither reports to its makers nor looks for updates.
#
#   serve_s3.sh DIRECTORY minio|weed PORT...      SeaweedFS takes eight ports, MinIO the first
#
# The server takes the place of this process, so that signals reach it. A subshell makes the bucket, and ends the server when the
# standard input ends. It damages no objects.
set -euo pipefail
cd "$1"
program=$2 ports=("${@:3}")
address=127.0.0.1:${ports[0]}
hash "$program" curl

# create_bucket USER
create_bucket() {
  curl --silent --fail --max-time 60 --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user "$1:$1-secret" \
    --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --request PUT "http://$address/shore"
}

# attend ADMINISTRATOR
attend() {
  trap 'kill -KILL $$ 2>/dev/null || true' EXIT
  local tries=600
  until create_bucket "$1"; do
    kill -0 $$ && ((tries--)) || exit 1
    sleep 0.2
  done
  printf '{"main": "%s"}\n' "$address"
  read -r || true
}

printf 'access_key=owner\nsecret_key=owner-secret\n' >owner.keys
printf 'access_key=owner\nsecret_key=canary\n' >wrong.keys
mkdir data
if [ "$program" = minio ]; then
  attend owner <&0 &
  export MINIO_ROOT_USER=owner MINIO_ROOT_PASSWORD=owner-secret MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off
  exec minio server --quiet --certs-dir certificates --address "$address" data >log 2>&1 </dev/null
fi
# SeaweedFS creates a missing bucket for an administrator who writes to it, so the owner is none.
cat >users.json <<'END'
{"identities": [
  {"name": "admin", "credentials": [{"accessKey": "admin", "secretKey": "admin-secret"}], "actions": ["Admin"]},
  {"name": "owner", "credentials": [{"accessKey": "owner", "secretKey": "owner-secret"}], "actions": ["Read", "Write", "List"]}
]}
END
attend admin <&0 &
exec weed server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
  -s3 -s3.config=users.json -s3.port="${ports[0]}" -s3.port.grpc="${ports[1]}" -s3.port.iceberg=0 -s3.localSocket="$PWD/s3.sock" \
  -master.port="${ports[2]}" -master.port.grpc="${ports[3]}" -master.volumeSizeLimitMB=256 \
  -volume.port="${ports[4]}" -volume.port.grpc="${ports[5]}" -volume.max=32 -volume.minFreeSpace=0 \
  -filer.port="${ports[6]}" -filer.port.grpc="${ports[7]}" -filer.localSocket="$PWD/filer.sock" >log 2>&1 </dev/null
