/*
 * A model of one split by checkpoint on three nodes, each with a replica of the source and of the child.
 *
 * The source's log is atomic, as in move.pml, but its replicas apply it at their own pace, skip entries by snapshot and
 * fall back to their last flush in a crash. One node may be lost permanently. A command that was sent can arrive late,
 * twice or never, so a new controller leader, which only repeats commands, adds no behavior. The child's log is reduced
 * to one entry, which commits once two replicas have it.
 *
 * Defining NO_<guard> removes a guard. See docs/design/split.md.
 */

#define TWO_OWNERS  101 /* source and child both serve the slots */
#define DIVERGED    102 /* a replica of the child began with other records than the source had at the split */
#define LOST        103 /* no live node can serve the slots again */
#define FORGOTTEN   104 /* a replica of the child lost an entry that it had acknowledged */
#define FROZEN_LOCK 105 /* the source holds a lock in a slot that it does not serve */
#define check(condition, violation) assert((condition) || violation == 0)

/* Positions in the source's log. */
#define BEFORE  0
#define SPLIT   1
#define LATER   2      /* any entry between split and release, such as an expiry */
#define RELEASED 3

/* States of a replica of the child. */
#define ABSENT  0
#define BLANK   1
#define STARTED 2
#define ADVANCED 3     /* has the child's first entry */

#define NOBODY 3

byte committed;
bool serves = true, locked, fenced;

/* By node. */
byte applied[3], flushed[3], child[3];
bool forking[3], acknowledged[3];
byte dead = NOBODY;
byte removed = NOBODY; /* the node from which placement has taken the child */

bool cancelSent, retired, releaseSent;

#define isPending(n) (applied[n] == SPLIT || applied[n] == LATER)
#define childCommitted (acknowledged[0] + acknowledged[1] + acknowledged[2] >= 2)
#define hasState(n) (dead != n && child[n] >= STARTED)
#define anyState (hasState(0) || hasState(1) || hasState(2))

#ifdef NO_FROZEN
#define isIntact(n) (applied[n] == SPLIT)
#else
#define isIntact(n) isPending(n)
#endif

/* Without the stored record of the split, only a replica that applies the entry itself can fork. */
#ifdef NO_RECORD
#define seesSplit(n) (applied[n] == SPLIT)
#define willFork(n) (dead != n && (applied[n] <= SPLIT || forking[n]) && committed != RELEASED)
#else
#define seesSplit(n) isPending(n)
#define willFork(n) (dead != n && committed != RELEASED)
#endif

#if defined(NO_BLANK)
#define accepts(n) (child[n] != ABSENT)
#elif defined(NO_EXISTING)
#define accepts(n) (child[n] <= BLANK)
#else
#define accepts(n) (child[n] == BLANK)
#endif

inline checkAll() {
  check(!(serves && childCommitted), TWO_OWNERS);
  check(serves || !locked, FROZEN_LOCK);
  check(serves || (!retired && (anyState || willFork(0) || willFork(1) || willFork(2))), LOST)
}

inline start(n, intact) {
  check(intact, DIVERGED);
  check(!acknowledged[n], FORGOTTEN);
  child[n] = STARTED
}

#define step(condition, effect) :: d_step { (condition) -> effect; checkAll() }
#define nodeStep(condition, name, effect) step(dead != _pid && (condition), printf("%d: ", _pid); printf(name); effect)

active [3] proctype node() {
end:
  do
  nodeStep(applied[_pid] < committed, "applies an entry\n", applied[_pid]++)
  nodeStep(applied[_pid] < committed, "installs a source snapshot\n",
    applied[_pid] = committed; flushed[_pid] = committed)
  nodeStep(true, "crashes\n", applied[_pid] = flushed[_pid]; forking[_pid] = false)
  nodeStep(dead == NOBODY && _pid == 0, "is lost\n", dead = _pid)
#ifdef NO_JOIN
  nodeStep(child[_pid] == ABSENT && removed != _pid, "bootstraps the child\n", start(_pid, false))
#else
  nodeStep(child[_pid] == ABSENT && removed != _pid, "creates a blank child\n", child[_pid] = BLANK)
#endif
  nodeStep(seesSplit(_pid) && accepts(_pid), "begins to fork\n", forking[_pid] = true)
  nodeStep(forking[_pid], "takes the checkpoint\n",
    forking[_pid] = false;
    if
#ifdef NO_RECHECK
    :: accepts(_pid) -> start(_pid, isIntact(_pid))
#else
    :: accepts(_pid) && isPending(_pid) -> start(_pid, isIntact(_pid))
#endif
    :: else
    fi)
  nodeStep(child[_pid] == BLANK && anyState, "installs a child snapshot\n", start(_pid, true))
  nodeStep(child[_pid] == STARTED, "appends to the child\n", child[_pid] = ADVANCED; acknowledged[_pid] = true)
  od
}

active proctype source() {
end:
  do
  step(serves, printf("txn: locks or unlocks\n"); locked = !locked)
#ifdef NO_LOCK_BUSY
  step(committed == BEFORE && !fenced, printf("ctl: split\n"); committed = SPLIT; serves = false)
#else
  step(committed == BEFORE && !fenced && !locked, printf("ctl: split\n"); committed = SPLIT; serves = false)
#endif
  step(committed == SPLIT, committed = LATER)
#if defined(NO_FENCE)
  step(cancelSent && committed == BEFORE, printf("ctl: unfreeze\n"); retired = true)
#elif defined(NO_FORWARD)
  step(cancelSent && committed != RELEASED, printf("ctl: unfreeze\n"); fenced = true; serves = true)
#else
  step(cancelSent && committed == BEFORE, printf("ctl: unfreeze\n"); fenced = true)
#endif
  step(releaseSent && committed == LATER, printf("ctl: release\n"); committed = RELEASED)
  od
}

active proctype controller() {
end:
  do
  step(!cancelSent && !releaseSent, printf("ctl: cancels\n"); cancelSent = true)
#ifdef NO_AWAIT_FENCE
  step(cancelSent && committed == BEFORE, printf("ctl: retires the child\n"); retired = true)
#else
  step(fenced, printf("ctl: retires the child\n"); retired = true)
#endif
#ifdef NO_AWAIT_CHILD
  step(anyState, printf("ctl: publishes\n"); releaseSent = true)
#else
  step(childCommitted, printf("ctl: publishes\n"); releaseSent = true)
#endif
  step(committed == RELEASED && child[1] == ADVANCED && child[2] == ADVANCED,
    printf("ctl: moves a replica away\n"); removed = 1; child[1] = ABSENT)
  od
}
