/*
 * A model of shared commits across two shards.
 *
 * There are two keys, the anchor (first on shard 0) and the busy key (first on shard 1), and two requests with
 * idempotency keys. PLAIN writes both keys. CONDITIONAL compares the busy key's revision first. Two attempts each have
 * two members: any two requests in the first, and both requests in the second. A request thus meets its retry in one
 * commit or in two.
 *
 * The participant evaluates a member that has the busy key to itself. Otherwise it votes with the key's value.
 *
 * A write appends the request's number to the value as a digit. A value therefore shows the order of its writes, and
 * also serves as the revision. `latest` has the values that a single copy of the data would have.
 *
 * As in txn.pml, a shard applies entries atomically, and a message can arrive late, twice or never. A coordinator may
 * stop or lose its leadership at any step, and a participant may ask for the outcome at any time.
 *
 *   MOVED=<key>      the key's slot migrates to shard 2, and its source retires
 *   THREE_COMMITS    CONDITIONAL also has an attempt that uses the protocol of txn.pml
 *   NO_<guard>       removes a guard
 *
 * See docs/design/transactions.md.
 */

#define APPLIED_TWICE 101 /* a request took effect twice */
#define PARTIAL       102 /* an unlocked key lacks a committed write, or has other writes or another order */
#define FROZEN_LOCK   103 /* a shard holds a lock in a slot that it does not serve */
#define STALE         104 /* a result rests on a value that was not the latest */
#define TWO_RESULTS   105 /* a request and its retry got different results */
#define LEFTOVER      106 /* a lock or a decision remains at the end */
#define check(condition, violation) assert((condition) || violation == 0)

#define ANCHOR 0
#define BUSY   1
#define TARGET 2
#ifndef MOVED
#define MOVED  2       /* neither key */
#endif
#define ownerOf(k) (k == MOVED && serves[TARGET] -> TARGET : k)
#define keyOf(s) (s == TARGET -> MOVED : s)
#define isRetired(s) (retired && s == MOVED)

#define PLAIN       1
#define CONDITIONAL 2
#define INITIAL     2  /* the busy key's first value */
#define appended(v, r) (3 * (v) + r)
#define holds(r, busy) (r == PLAIN || busy == expected)
#define writesBusy(r) (r == PLAIN || shape != comparesOnly)
/* Results are never 0, and include what the branch has read of the busy key. */
#define success(busy) (100 + busy)
#define failure(busy) (shape == elseNothing -> 1 : 1 + busy)

/*
 * The shapes of CONDITIONAL. The first two write both keys, and their failure branch is empty or reads the busy key.
 * `comparesOnly` writes only the anchor, and its failure branch reads both keys.
 */
mtype = { elseNothing, elseReads, comparesOnly };
mtype shape;
byte expected;         /* the revision that CONDITIONAL names: outdated, current, or the one that PLAIN writes */

/* A shard's vote on one member. 0 is "declined". */
mtype = { admitted, refuted };
/* The coordinator's node leads in the term in which the attempt began, does not lead, or leads in a later term. */
mtype = { sameTerm, deposed, reelected };

/* By shard. Each holds at most one of the keys. */
bool serves[3];
byte value[3];
byte lock[3];          /* the id of the attempt that holds the lock, or 0 */
byte lockIndex[3];     /* its prepare index */
byte lockedMembers[6];
byte records[6];
#define lockedMember(s, m) lockedMembers[2 * s + m]  /* the request of an admitted member, or 0 */
#define remembered(s, r) records[2 * s + r - 1]      /* the result in the idempotency record, or 0 */
byte decisions[3];     /* how many decisions the shard stores */
bool retired;

/* Only for the checks. */
byte latest[2];        /* by key */
bool applied[3];       /* by request */
byte answered[3];

/* Used within one step. */
hidden byte m, r, busy;

/* The guards. */
#ifdef NO_NEW_ID
#define ID 1
#else
#define ID t
#endif
#ifdef NO_SERVED
#define mayLock (lock[P] == 0)
#else
#define mayLock (lock[P] == 0 && serves[P])
#endif
#ifdef NO_SAME_VOTE
#define wasAdmitted true
#else
#define wasAdmitted (lockedMember(P, m) != 0)
#endif
#if defined(NO_INDEPENDENT)
#define isAlone(able) true
#elif defined(NO_LOCKED_MEMBERS)
#define isAlone(able) (able != 3)
#else
#define isAlone(able) (lockedMember(P, 0) == 0 || lockedMember(P, 1) == 0)
#endif
#ifdef NO_OUTDATED
#define isFalse (expected != value[P])
#else
#define isFalse (lock[P] == 0 -> expected != value[P] : expected < value[P])
#endif
#ifdef NO_UNLOCKED_READ
#define mayRead true
#else
#define mayRead (shape == elseNothing || lock[P] == 0)
#endif
#ifdef NO_LOCAL_FAILURE
#define failsLocally true
#else
#define failsLocally (shape != comparesOnly)
#endif
#ifdef NO_REFUTER_SERVES
#define hasKey true
#else
#define hasKey serves[P]
#endif
#ifdef NO_SAME_TERM
#define mayCommit (coordinator == sameTerm || coordinator == reelected)
#else
#define mayCommit (coordinator == sameTerm)
#endif
#if defined(NO_IDEMPOTENCY)
#define isReplay (remembered(H, r) != 0 && vote[m] == refuted)
#elif defined(NO_REFUTED_REPLAY)
#define isReplay (remembered(H, r) != 0 && vote[m] != refuted)
#elif defined(NO_REPLAY_IN_COMMIT)
#define isReplay (remembered(H, r) != 0 && !(m == 1 && chosen[0] && request[0] == r))
#else
#define isReplay (remembered(H, r) != 0)
#endif
#if defined(NO_HOME_SERVED)
#define isHomeServed (serves[H] || vote[m] == admitted)
#elif defined(NO_REFUTED_SERVED)
#define isHomeServed (serves[H] || vote[m] == refuted)
#else
#define isHomeServed serves[H]
#endif
#if defined(NO_HOME_UNLOCKED)
#define isHomeFree (lock[H] == 0 || vote[m] == admitted)
#elif defined(NO_REFUTED_UNLOCKED)
#define isHomeFree (lock[H] == 0 || vote[m] == refuted)
#else
#define isHomeFree (lock[H] == 0)
#endif
#ifdef NO_ADMITTED
#define hasVote (votedIndex != 0)
#else
#define hasVote (vote[m] != 0)
#endif
#ifdef NO_REFUTED_FINAL
#define staysRefuted (vote[m] == refuted && !holds(r, busy))
#else
#define staysRefuted (vote[m] == refuted)
#endif
#ifdef NO_RUNNING
#define leaderRuns false
#else
#define leaderRuns (coordinator == sameTerm || coordinator == reelected)
#endif
#ifdef NO_LOGGED_RESOLVE
#define isLogApplied true
#else
#define isLogApplied (!inLog)
#endif
#ifdef NO_TOMBSTONE
#define isAborted (!isRetired(H) && !leaderRuns && isLogApplied && !decided)
#else
#define isAborted (isRetired(H) || (!leaderRuns && isLogApplied && !decided))
#endif
#ifdef NO_PREPARE_INDEX
#define isVoted true
#else
#define isVoted (lockIndex[P] == votedIndex)
#endif
#ifdef NO_CHOSEN
#define isChosen(i) true
#else
#define isChosen(i) chosen[i]
#endif
#ifdef NO_ORDER
#define FIRST 1
#else
#define FIRST 0
#endif
#ifdef NO_CONFIRM
#define mayForget true
#else
#define mayForget (confirmed || isRetired(P))
#endif
#ifdef NO_FREEZE_BUSY
#define mayFreeze true
#else
#define mayFreeze (lock[MOVED] == 0)
#endif
#ifdef NO_RETIRE_WAIT
#define mayRetire true
#else
#define mayRetire (decisions[MOVED] == 0)
#endif

inline checkShard(s) {
  check(serves[s] || lock[s] == 0, FROZEN_LOCK);
  check(!serves[s] || lock[s] != 0 || value[s] == latest[keyOf(s)], PARTIAL)
}

inline checkAll() { checkShard(0); checkShard(1); checkShard(2) }

inline unlock(s) { lock[s] = 0; lockIndex[s] = 0; lockedMember(s, 0) = 0; lockedMember(s, 1) = 0 }

inline answer(result) {
  check(answered[r] == 0 || answered[r] == result, TWO_RESULTS);
  answered[r] = result;
  printf("client: request %d gets result %d\n", r, result)
}

/* Runs request `r` on the home, with `busy` as the value of the busy key. */
inline evaluate(mustWrite) {
  check(busy == latest[BUSY], STALE);
  if
  :: holds(r, busy) ->
     check(!applied[r], APPLIED_TWICE);
     applied[r] = true;
     value[H] = appended(value[H], r); latest[ANCHOR] = appended(latest[ANCHOR], r);
     if :: writesBusy(r) -> mustWrite = true; latest[BUSY] = appended(latest[BUSY], r) :: else fi;
     remembered(H, r) = success(busy)
  :: else -> remembered(H, r) = failure(busy)
  fi;
  answer(remembered(H, r))
}

#define isRefuted (request[m] == CONDITIONAL && hasKey && isFalse && failsLocally && mayRead)
#define has(set, i) ((set >> i) & 1)

/*
 * txn_lock. The shard declines the members outside the bit set `able` for reasons that the model leaves out, such as a
 * lock on a third key. The vote is lost unless `isHeard`. A refuted member takes its place in the serial order here.
 */
inline txnLock(able, isHeard) {
  deliveries++;
  printf("txn: lock %d, heard: %d\n", t, isHeard);
  for (m : 0 .. 1) {
    if
    :: lock[P] == ID && wasAdmitted -> r = admitted
    :: else ->
       if
       :: has(able, m) && isRefuted ->
          check(expected != latest[BUSY] && failure(value[P]) == failure(latest[BUSY]), STALE);
          r = refuted
       :: has(able, m) && !isRefuted && mayLock -> lockedMember(P, m) = request[m]; r = admitted
       :: else -> r = 0
       fi
    fi;
    if :: isHeard -> vote[m] = r :: else fi
  }
  if
  :: lock[P] == 0 && lockedMember(P, 0) + lockedMember(P, 1) != 0 -> lock[P] = ID; lockIndex[P] = deliveries
  :: else
  fi;
  if
  :: isHeard ->
     heard = true; votedValue = value[P]; evaluated = isAlone(able); votedIndex = (lock[P] == ID -> lockIndex[P] : 0)
  :: else
  fi;
  checkAll()
}

/* Clears what no later step reads, which merges equivalent states. */
inline dropVotes() {
  heard = false; vote[0] = 0; vote[1] = 0; votedValue = 0; evaluated = false;
  if :: !decided -> votedIndex = 0 :: else fi
}

/* txn_commit. The members outside the bit set `able` fail, for example with `not_a_number` or at their deadline. */
inline txnCommit(able) {
  printf("txn: commit %d\n", t);
  busy = votedValue;
  for (m : 0 .. 1) {
    r = request[m];
    if
    :: isReplay -> answer(remembered(H, r))
    :: !isReplay && has(able, m) && hasVote && isHomeServed && isHomeFree ->
       if
       :: staysRefuted ->
          /* A failure branch that read the anchor now would need the busy key to be unchanged since the vote. */
          check(shape != comparesOnly || votedValue == latest[BUSY], STALE);
#ifndef NO_REFUTED_RECORD
          remembered(H, r) = failure(votedValue);
#endif
          answer(failure(votedValue))
       :: else ->
          /* The participant has evaluated its part on the value that it had locked, whatever other members do. */
          if :: evaluated && vote[m] == admitted && lockedMember(P, m) != 0 -> busy = votedValue :: else fi;
          evaluate(chosen[m]);
#ifndef NO_EARLIER_WRITES
          if :: chosen[m] -> busy = appended(busy, r) :: else fi
#endif
       fi
    :: else
    fi
  }
  decided = chosen[0] || chosen[1];
  decisions[H] = decisions[H] + decided;
  inLog = false; dropVotes(); checkAll()
}

inline replay(i) {
  r = lockedMember(P, i);
  if :: r != 0 && isChosen(i) -> value[P] = appended(value[P], r) :: else fi
}

inline begin(first, second) {
  request[0] = first; request[1] = second;
  H = ownerOf(ANCHOR); P = ownerOf(BUSY); coordinator = sameTerm;
  printf("txn: attempt %d has the requests %d and %d\n", t, first, second)
}

#define mayDeliver (deliveries < 2 && !isRetired(P))
#define mayHear (mayDeliver && coordinator != 0 && !heard)

proctype Attempt(byte t) {
  byte H, P;           /* the home and the participant */
  byte request[2];     /* by member */
  mtype coordinator;   /* 0 once it has stopped */
  byte deliveries;     /* of txn_lock; also the latest prepare index */
  bool heard;
  mtype vote[2];
  byte votedValue, votedIndex;
  bool evaluated;      /* the vote has the participant's evaluation instead of the value */
  bool inLog;          /* txn_commit is appended, but not yet applied */
  bool decided;        /* the home stores the decision */
  bool chosen[2];      /* the members whose writes the participant must replay */
  bool abortSent, confirmed;

  if
  :: d_step { begin(PLAIN, CONDITIONAL) }
  :: d_step { t == 1 -> begin(PLAIN, PLAIN) }
  :: d_step { t == 1 -> begin(CONDITIONAL, CONDITIONAL) }
  :: d_step { t == 1 -> begin(CONDITIONAL, PLAIN) }
  fi;
end:
  do
  :: d_step { mayHear -> txnLock(3, true) }
  :: d_step { mayHear -> txnLock(2, true) }
  :: d_step { mayHear -> txnLock(1, true) }
  :: d_step { mayDeliver && mayLock -> txnLock(3, false) }
  :: d_step { mayDeliver && mayLock -> txnLock(1, false) }

#if MOVED == 2 && !defined(THREE_COMMITS)
  /* A deposed coordinator can do no more than a stopped one, so the larger settings leave these steps out. */
  :: d_step { coordinator == sameTerm -> coordinator = deposed; printf("txn: coordinator %d is deposed\n", t) }
  :: d_step { coordinator == deposed -> coordinator = reelected; printf("txn: coordinator %d is reelected\n", t) }
#endif
  /* This is also what a txn_commit of a later term amounts to. */
  :: d_step { coordinator != 0 -> coordinator = 0; dropVotes(); printf("txn: coordinator %d stops\n", t) }
  /* In the worst case, the coordinator stops at once. Any leader may then apply the entry, or overwrite it. */
  :: d_step { heard && mayCommit -> coordinator = 0; inLog = true; printf("txn: commit %d is appended\n", t) }
  :: d_step { inLog -> inLog = false; dropVotes(); printf("txn: commit %d is overwritten\n", t) }
  :: d_step { inLog && !isRetired(H) -> txnCommit(3) }
  :: d_step { inLog && !isRetired(H) -> txnCommit(2) }
  :: d_step { inLog && !isRetired(H) -> txnCommit(1) }

  :: d_step { !abortSent && lock[P] == ID && isAborted -> abortSent = true; printf("txn: resolve aborts %d\n", t) }
  :: d_step { abortSent && lock[P] == ID -> unlock(P); printf("txn: finish %d, abort\n", t); checkAll() }
  :: d_step { (chosen[0] || chosen[1]) && !isRetired(P) && (lock[P] == ID || !confirmed) ->
       if :: lock[P] == ID && isVoted -> replay(FIRST); replay(1 - FIRST) :: else fi;
       if :: lock[P] == ID -> unlock(P) :: else fi;
       confirmed = true; printf("txn: finish %d, commit\n", t); checkAll() }
  :: d_step { decided && mayForget -> decided = false; decisions[H]--; printf("txn: forget %d\n", t) }
  od
}

/* Locks the keys in either order, and decides or aborts. txn.pml covers its messages and its recovery. */
proctype ThreeCommits(byte t, H, P) {
  bool isOver, mustFinish;
end:
  do
  :: d_step { !isOver && serves[H] && lock[H] == 0 && remembered(H, CONDITIONAL) == 0 ->
       lock[H] = t; printf("txn: prepare %d at home\n", t) }
  :: d_step { !isOver && mayLock -> lock[P] = t; printf("txn: prepare %d\n", t) }
  :: d_step { lock[H] == t && lock[P] == t ->
       printf("txn: decide %d\n", t);
       r = CONDITIONAL; busy = value[P]; evaluate(mustFinish); isOver = true; unlock(H); checkAll() }
  :: d_step { !isOver && (lock[H] == t || lock[P] == t) ->
       if :: lock[H] == t -> unlock(H) :: else fi;
       isOver = true; printf("txn: resolve aborts %d\n", t) }
  :: d_step { isOver && lock[P] == t ->
       if :: mustFinish -> value[P] = appended(value[P], CONDITIONAL) :: else fi;
       mustFinish = false; unlock(P); printf("txn: finish %d\n", t); checkAll() }
  od
}

/* The key and its idempotency records are copied as of the freeze. txn.pml and move.pml cover the cutover rounds. */
proctype Move() {
end:
  do
  :: d_step { serves[MOVED] && mayFreeze ->
       serves[MOVED] = false; value[TARGET] = value[MOVED];
       for (r : PLAIN .. CONDITIONAL) { remembered(TARGET, r) = remembered(MOVED, r) }
       printf("ctl: freeze\n"); checkAll() }
  :: d_step { !serves[MOVED] && !serves[TARGET] -> serves[TARGET] = true; printf("ctl: install\n"); checkAll() }
  :: d_step { serves[TARGET] && !retired && mayRetire -> retired = true; printf("ctl: retire\n") }
  od
}

init {
  atomic {
    if :: shape = elseReads :: shape = elseNothing :: shape = comparesOnly fi;
    if :: expected = appended(INITIAL, PLAIN) :: expected = INITIAL :: shape == elseReads -> expected = INITIAL - 1 fi;
    value[1] = INITIAL; latest[BUSY] = INITIAL;
    printf("client: request %d is %e and names revision %d\n", CONDITIONAL, shape, expected);
    serves[0] = true; serves[1] = true;
    run Attempt(1); run Attempt(2);
#ifdef THREE_COMMITS
    run ThreeCommits(3, 0, 1);
#endif
#if MOVED != 2
    run Move();
#endif
  }
  timeout;
  check(lock[0] + lock[1] + lock[2] + decisions[0] + decisions[1] + decisions[2] == 0, LEFTOVER)
}
