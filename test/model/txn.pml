/*
 * A model of one transaction across two shards while the slot of either key migrates to a third.
 *
 * The transaction increments key 0 (the anchor, first on shard 0) and key 1 (first on shard 1). The client may send it
 * twice with one idempotency key. As in move.pml, a shard applies entries atomically and the network is a growing set of
 * messages, so each can arrive late, twice or never. A coordinator may stop at any step, and recovery may start at any
 * time. The move is reduced to one cutover round, after which its source retires.
 *
 * Defining NO_<guard> removes a guard. See docs/design/transactions.md.
 */

#ifndef MOVED
#define MOVED 1        /* the key whose slot migrates, and thus the source shard */
#endif

#define APPLIED_TWICE 101 /* a key was incremented twice */
#define PARTIAL       102 /* an unlocked key disagrees with the decision, so a read could see half of the transaction */
#define FROZEN_LOCK   103 /* a shard holds a lock in a slot that it does not serve */
#define TWO_OWNERS    104 /* two shards serve one slot */
#define LEFTOVER      105 /* a lock or a record remains at the end */
#define check(condition, violation) assert((condition) || violation == 0)

#define TARGET 2
#define ownerOf(k) (k == MOVED && serves[TARGET] -> TARGET : k)
#define isRetired(s) (retired && s == MOVED)

mtype = { pending, decided };

/* By shard. Each holds at most one of the keys. */
bool serves[3];
byte value[3];
byte lock[3];          /* the attempt that holds the lock, or 0 */
byte lockIndex[3];     /* its prepare index */
bool remembered[3];    /* the idempotency record */

/* By attempt, from 1. */
mtype record[3];
byte home[3], participant[3];
byte prepares[3];      /* how often Prepare took the lock; also its latest prepare index */
byte vote[3];          /* the prepare index that the coordinator received */
bool commitSent[3], abortSent[3], confirmed[3];

bool committed, dirty, frozen, roundOver, busy, cancelled, retired;

inline checkShard(s) {
  check(value[s] <= 1, APPLIED_TWICE);
  check(serves[s] || lock[s] == 0, FROZEN_LOCK);
#ifdef NO_READ_WAIT
  check(!serves[s] || value[s] == committed, PARTIAL)
#else
  check(!serves[s] || lock[s] != 0 || value[s] == committed, PARTIAL)
#endif
}

inline checkAll() {
  check(!(serves[MOVED] && serves[TARGET]), TWO_OWNERS);
  checkShard(0); checkShard(1); checkShard(2)
}

inline write(s) {
  value[s]++;
#ifndef NO_DIRTY
  dirty = dirty || s == MOVED
#endif
}

inline unlock(s) { lock[s] = 0; lockIndex[s] = 0 }

#ifdef NO_IDEMPOTENCY
#define isNew(s) true
#else
#define isNew(s) !remembered[s]
#endif
#ifdef NO_SERVED
#define mayLock(s) (lock[s] == 0)
#else
#define mayLock(s) (lock[s] == 0 && serves[s])
#endif
#ifdef NO_NEW_ID
#define voter (prepares[t] == 0 -> 1 : t)
#else
#define voter t
#endif
#ifdef NO_PENDING
#define mayDecide (!commitSent[t] && wasLocked)
#else
#define mayDecide (record[t] == pending && lock[H] == t)
#endif
#ifdef NO_PREPARE_INDEX
#define isVoted true
#else
#define isVoted (lockIndex[P] == vote[t])
#endif
#ifdef NO_CONFIRM
#define mayForget true
#else
#define mayForget (confirmed[t] || isRetired(P))
#endif
#ifdef NO_TOMBSTONE
#define isAborted (record[t] == 0 && !isRetired(H))
#else
#define isAborted (record[t] == 0 || isRetired(H))
#endif
#ifdef NO_RETIRE_WAIT
#define keepsSource(t) false
#else
#define keepsSource(t) (record[t] == decided && home[t] == MOVED)
#endif

#define H home[t]
#define P participant[t]

/* The home's part is prepared in a step of its own, which covers both locking orders. */
proctype Attempt(byte t) {
  bool wasLocked;
  d_step { H = ownerOf(0); P = ownerOf(1); record[t] = pending; printf("txn: begin %d\n", t) }
end:
  do
  :: d_step { record[t] == pending && !wasLocked && mayLock(H) && isNew(H) ->
       lock[H] = t; wasLocked = true; printf("txn: prepare %d at home\n", t); checkAll() }
  :: d_step { prepares[t] < 2 && mayLock(P) ->
       prepares[t]++; lock[P] = t; lockIndex[P] = prepares[t]; printf("txn: prepare %d\n", t); checkAll() }
  :: d_step { vote[t] == 0 && prepares[voter] > 0 -> vote[t] = prepares[voter] }
  :: d_step { vote[t] != 0 && mayDecide ->
       record[t] = decided; committed = true; commitSent[t] = true; remembered[H] = true;
       write(H); unlock(H); printf("txn: decide %d\n", t); checkAll() }
  :: d_step { record[t] == pending ->
       record[t] = 0;
       if :: lock[H] == t -> unlock(H) :: else fi;
       printf("txn: resolve aborts %d\n", t); checkAll() }
  :: d_step { !abortSent[t] && isAborted -> abortSent[t] = true }
  :: d_step { abortSent[t] && lock[P] == t -> unlock(P); printf("txn: finish %d, abort\n", t); checkAll() }
  :: d_step { commitSent[t] && !isRetired(P) && (lock[P] == t || !confirmed[t]) ->
       if :: lock[P] == t && isVoted -> write(P) :: else fi;
       if :: lock[P] == t -> unlock(P) :: else fi;
       confirmed[t] = true; printf("txn: finish %d, commit\n", t); checkAll() }
  :: d_step { record[t] == decided && mayForget -> record[t] = 0; printf("txn: forget %d\n", t) }
  od
}

#ifdef NO_FREEZE_BUSY
#define isLocked false
#else
#define isLocked (lock[MOVED] != 0)
#endif

/* The bulk copy precedes the transaction, so only a dirty key is copied again. */
proctype Move() {
end:
  do
  :: d_step { !roundOver && !cancelled && isLocked && !busy ->
       busy = true;
#ifndef NO_ROUND_CONSUMED
       roundOver = true;
#endif
       printf("ctl: freeze is busy\n") }
  :: d_step { !roundOver && !cancelled && !isLocked ->
       roundOver = true; frozen = true; serves[MOVED] = false; printf("ctl: freeze\n"); checkAll() }
  :: d_step { frozen && !serves[TARGET] ->
       if :: dirty -> value[TARGET] = value[MOVED]; remembered[TARGET] = remembered[MOVED] :: else fi;
       serves[TARGET] = true; printf("ctl: install\n"); checkAll() }
  /* After `busy`, the driver takes the source to be serving and cancels without asking the destination. */
  :: d_step { busy && !cancelled -> cancelled = true; serves[MOVED] = true; printf("ctl: unfreeze\n"); checkAll() }
  :: d_step { serves[TARGET] && !retired && !keepsSource(1) && !keepsSource(2) ->
       retired = true; printf("ctl: retire\n") }
  od
}

init {
  atomic { serves[0] = true; serves[1] = true; run Attempt(1); run Attempt(2); run Move() }
  timeout;
  check(lock[0] + lock[1] + lock[2] == 0 && record[1] == 0 && record[2] == 0, LEFTOVER)
}
