"""Keeps generated requests from provoking legitimate failures, so that every 5xx status is a defect."""

import os
import re

import schemathesis


@schemathesis.hook
def before_call(context, case, kwargs):
    query = case.query if isinstance(case.query, dict) else {}
    body = case.body if isinstance(case.body, dict) else {}
    # A timeout of a few milliseconds ends in 503 or 504, and a long poll would wait for all of its timeout.
    if re.fullmatch(r"[1-9][0-9]{0,3}ms|[1-7]s", str(query.get("timeout"))):
        query["timeout"] = "8s"
    if "wait_epoch" in query:
        query["timeout"] = "100ms"
    # A backup cannot start within a pause this short while a plan is writing.
    if case.path == "/v1/admin/backups" and body.get("max_pause_ms") in range(1, 500):
        body["max_pause_ms"] = 500
    # A shard of a paused plan has no log yet, so the node would wait for its split.
    if case.path == "/v1/admin/backup-changes" and re.fullmatch(r"s[1-9][0-9]?", str(query.get("shard"))):
        query["shard"] = "s1"
    # A write beyond a quota gets 507.
    if (
        case.path == "/v1/admin/quotas"
        and isinstance(body.get("limit_bytes"), (int, float))
        and body["limit_bytes"] >= 0
    ):
        body["limit_bytes"] = max(body["limit_bytes"], 2**40)
    # Hundreds of shards would overload the test machine.
    if isinstance(body.get("shards"), (int, float)) and 4 < body["shards"] <= 1024:
        body["shards"] = 4
    # The node would connect to this address, and return 503 if no node appears there.
    if isinstance(body.get("peer"), str) and re.search(r":[0-9]+$", body["peer"]):
        body["peer"] = os.environ["E2E_PEER"]
    # A random token belongs to another cluster, which would end most data requests early.
    token = (case.headers or {}).get("X-Quorate-Session")
    if isinstance(token, str):
        case.headers["X-Quorate-Session"] = re.sub(r"^1\.\w+", "1." + os.environ["E2E_CLUSTER_ID"][:8], token)
    # The node under test would return 503 after its own removal.
    if (case.path_parameters or {}).get("id") == "n1":
        case.path_parameters["id"] = "n9"
    # The node would wait several seconds for a running member to become unreachable.
    if isinstance(body.get("lost"), list):
        body["lost"] = ["n9" if node in ("n1", "n2", "n3") else node for node in body["lost"]]
