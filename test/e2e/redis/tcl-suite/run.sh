#!/usr/bin/env bash
# Runs Redis 7.0's own tests against the server on a local port, whose Redis databases it clears. Needs tclsh and apt.
# Usage: run.sh PORT [UNIT...]. The suite is downloaded into REDIS_SUITE_DIR. See docs/redis.md for the results.
set -euo pipefail
here="$(cd "$(dirname "$0")" && pwd)"
cache="${REDIS_SUITE_DIR:-$here/../../../../node_modules/.cache/redis-suite}"
port="$1"
shift
[ $# -gt 0 ] || set -- type/string type/incr expire keyspace type/hash type/set type/list type/zset scan multi scripting

mkdir -p "$cache/lists/partial"
cd "$cache"
if ! compgen -G 'redis_7.0.*.orig.tar.gz' >/dev/null; then
  echo 'deb-src http://deb.debian.org/debian bookworm main' >sources.list
  apt=(apt-get -qq -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists"
    -o Dir::Cache="$PWD")
  "${apt[@]}" update
  "${apt[@]}" source --download-only redis
fi
rm -rf "$port" && mkdir "$port" && cd "$port"
tar xf ../redis_7.0.*.orig.tar.gz --strip-components=1 --wildcards '*/tests'
cat "$here/adapter.tcl" >>tests/support/util.tcl
# The scripting tests would run a second time, as functions.
sed -i 's/^foreach is_eval {0 1}/foreach is_eval {1}/' tests/unit/scripting.tcl

for unit; do
  log="$PWD/${unit#*/}.log"
  TERM=dumb tclsh tests/test_helper.tcl --host 127.0.0.1 --port "$port" --singledb --ignore-encoding --ignore-digest --durable \
    --clients 1 --timeout 120 --single "unit/$unit" --skipfile "$here/skipped.txt" \
    --tags '-needs:debug -needs:repl -needs:save -needs:config-maxmemory' >"$log" 2>&1 || true
  # A test counts as unsupported if it fails after a command was rejected as such.
  awk -v unit="$unit" '
    /^\[unsupported\]/ { rejected = 1 }
    /^\[ok\]/ { passed++; rejected = 0 }
    /^\[(skip|ignore)\]/ { skipped++ }
    /^\[(err|exception|TIMEOUT)\]/ { if (rejected) unsupported++; else { failed++; print }; rejected = 0 }
    END { printf "%s: %d passed, %d failed, %d unsupported, %d skipped\n", unit, passed, failed, unsupported, skipped }' "$log"
done
echo "The logs are in $PWD"
