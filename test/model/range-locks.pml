/*
 * A model of the range locks of solo commits. The range has two possible keys, key 0 on shard 0 and key 1 on shard 1.
 *
 * Transaction 0 reads the range. If the range is still as it was at the start, it creates or deletes one of the keys,
 * or a key outside the range. Transaction 1 writes one of the keys, with or without reading the range. As in txn.pml, a
 * shard applies entries atomically, a prepare can arrive late or never, and recovery may abort an attempt at any time.
 * txn.pml covers retries, repeated messages and the rounds of a cutover.
 *
 *   WRITES   a client makes two single writes
 *   MOVE     the slot of key 1 migrates to shard 2
 *   EXPIRY   the keys that exist at the start may expire
 *   RIVALS   both transactions create a key if the range is empty. They wait for locks, and nothing aborts them.
 *
 * Defining NO_<guard> removes a guard. See docs/design/transactions.md.
 */

#define PHANTOM     101 /* a transaction commits although a write has changed the range that it read */
#define NO_INSTANT  102 /* the votes give a result that the comparison never had while the range was locked */
#define TWO_WINNERS 103 /* both rivals found the range empty */
#define DEADLOCK    104 /* the rivals wait for each other */
#define NO_WINNER   105 /* neither rival found the range empty */
#define LEFTOVER    106 /* a lock remains at the end, or a committed write is missing */
#define check(condition, violation) assert((condition) || violation == 0)

#define TARGET 2
#define FROZEN 3
#define OUTSIDE 3      /* as a key and as its shard */
#define maskOf(i) (1 << (i))
#define has(set, i) (((set) & maskOf(i)) != 0)

mtype = { pending, committed, aborted };

/* Sets of keys. `current` includes the writes that have been decided but not yet finished. */
byte stored, current, initial, expiring, expired;

byte owner = 1;        /* the shard that serves key 1, or FROZEN */
#define ownerOf(k) (k == 0 -> 0 : owner)
#define servedBy(s) (s == 0 -> 1 : (s == owner -> 2 : 0))

/* By transaction. */
mtype record[2];
bool readsRange[2], writes[2], holdsKey[2];
bool differs[2];       /* a second vote was not the same as the first */
byte key[2], keyShard[2];
byte asked[2], prepared[2], holdsRange[2], voted[2], mustConfirm[2];  /* sets of shards */
byte covered[2], seen[2];                                             /* sets of keys */
byte instants[2];      /* the values that `current` has had since the transaction took its last lock */

#define other (1 - t)
#define keyIsLocked(k) ((holdsKey[0] && key[0] == k) || (holdsKey[1] && key[1] == k))
#define rangeIsLocked(s) has(holdsRange[0] | holdsRange[1], s)

inline noteInstant(u) {
  if :: readsRange[u] && record[u] == pending && prepared[u] == asked[u] -> instants[u] = instants[u] | maskOf(current)
     :: else
  fi
}

/* Creates or deletes a key. */
inline change(k) {
  current = current ^ maskOf(k); expiring = expiring & ~maskOf(k); expired = expired & ~maskOf(k);
  noteInstant(0); noteInstant(1)
}

#ifdef NO_KEY_WAITS
#define rangeAdmitsKey(s) true
#else
#define rangeAdmitsKey(s) !has(holdsRange[other], s)
#endif
#ifdef NO_RANGE_WAITS
#define keysAdmitRange(s) true
#else
#define keysAdmitRange(s) !(holdsKey[other] && keyShard[other] == s)
#endif
#define mayLockKey(s) (ownerOf(key[t]) == s && !keyIsLocked(key[t]) && rangeAdmitsKey(s))

/* A shard grants the range lock and the key locks of a part at once. */
#ifdef NO_WHOLE_PART
#define locksKey(s) false
#else
#define locksKey(s) (keyShard[t] == s)
#endif
/* A transaction that waits takes its shards in ascending order. */
#if defined(RIVALS) && !defined(NO_ORDER)
#define isNext(s) ((asked[t] & ~prepared[t] & (maskOf(s) - 1)) == 0 && (keyShard[t] >= s || holdsKey[t]))
#else
#define isNext(s) true
#endif
#define mayPrepare(s) (has(asked[t] & ~prepared[t], s) && isNext(s) && \
  (!readsRange[t] || keysAdmitRange(s)) && (!locksKey(s) || mayLockKey(s)))

#if defined(NO_LOCK_BEFORE_READ)
#define mayRead(s) has(asked[t], s)
#elif defined(NO_STILL_LOCKED) || defined(NO_READ_BEFORE_RELEASE)
#define mayRead(s) has(prepared[t], s)
#else
#define mayRead(s) has(holdsRange[t], s)
#endif
#if defined(NO_READ_BEFORE_RELEASE)
#define mayRelease(s) (record[t] != pending || !has(voted[t], s))
#elif defined(NO_HOLD_UNTIL_DECISION)
#define mayRelease(s) (record[t] != pending || has(voted[t], s))
#else
#define mayRelease(s) (record[t] != pending)
#endif
/* The comparison must hold in two rounds of votes. One that is false in the second round needs no other. */
#ifdef NO_SAME_VOTE
#define isSettled true
#else
#define isSettled (!differs[t] || seen[t] != initial)
#endif
#ifdef NO_COVERAGE
#define isCovered true
#else
#define isCovered (covered[t] == 3)
#endif
#define hasAllVotes (prepared[t] == asked[t] && (holdsKey[t] || key[t] == OUTSIDE) && \
  (!readsRange[t] || voted[t] == asked[t]))

inline prepare(s) {
  prepared[t] = prepared[t] | maskOf(s);
  holdsRange[t] = holdsRange[t] | (readsRange[t] << s);
  holdsKey[t] = holdsKey[t] || locksKey(s);
  noteInstant(t); printf("txn: prepare %d on shard %d\n", t, s)
}

/* The leader reads outside apply, and votes with the slots that it serves at that time. */
inline vote(s) {
  voted[t] = voted[t] | maskOf(s);
  covered[t] = covered[t] | servedBy(s);
  seen[t] = seen[t] | (stored & servedBy(s));
#ifndef NO_SECOND_VOTE
  mustConfirm[t] = mustConfirm[t] | (((stored & expiring & servedBy(s)) != 0) << s);
#endif
  printf("txn: shard %d votes for %d with keys %d\n", s, t, stored & servedBy(s))
}

inline voteAgain(s) {
  mustConfirm[t] = mustConfirm[t] & ~maskOf(s);
  differs[t] = differs[t] || ((stored ^ seen[t]) & servedBy(s)) != 0;
  seen[t] = (seen[t] & ~servedBy(s)) | (stored & servedBy(s));
  printf("txn: shard %d votes again for %d\n", s, t)
}

inline finish(s) {
  holdsRange[t] = holdsRange[t] & ~maskOf(s);
  if :: record[t] != pending && holdsKey[t] && keyShard[t] == s ->
          stored = stored ^ (writes[t] << key[t]); holdsKey[t] = false
     :: else
  fi;
  printf("txn: finish %d on shard %d\n", t, s)
}

/* The votes are not needed afterwards. Clearing them keeps the number of states small. */
inline conclude(outcome) {
  record[t] = outcome; voted[t] = 0; mustConfirm[t] = 0; covered[t] = 0; seen[t] = 0; instants[t] = 0;
  differs[t] = false
}

#define stepsOn(s) \
  :: d_step { mayPrepare(s) -> prepare(s) } \
  :: d_step { record[t] == pending && readsRange[t] && !has(voted[t], s) && mayRead(s) -> vote(s) } \
  :: d_step { hasAllVotes && has(mustConfirm[t], s) && mayRead(s) -> voteAgain(s) } \
  :: d_step { (mayRelease(s) && has(holdsRange[t], s)) || \
       (record[t] != pending && holdsKey[t] && keyShard[t] == s) -> finish(s) }

proctype Transaction(byte t) {
  atomic {
    if :: key[t] = 0 :: key[t] = 1 fi;
#ifdef RIVALS
    readsRange[t] = true;
#else
    if :: readsRange[t] = true :: t == 1 fi;
#endif
    /* The coordinator's map can be out of date, and can name the target before it serves the slot. */
    if :: asked[t] = 3; keyShard[t] = key[t]
       :: owner == TARGET -> asked[t] = 5; keyShard[t] = key[t] * TARGET
       :: owner == FROZEN && readsRange[t] -> asked[t] = 7; keyShard[t] = key[t]
    fi;
#ifndef RIVALS
    if :: t == 0 -> key[t] = OUTSIDE; keyShard[t] = OUTSIDE :: true fi;
#endif
    asked[t] = (readsRange[t] -> asked[t] : maskOf(keyShard[t]));
    record[t] = pending; printf("txn: begin %d, which writes key %d\n", t, key[t])
  }
end:
  do
  stepsOn(0)
  stepsOn(1)
  stepsOn(2)
#ifdef NO_WHOLE_PART
  :: d_step { record[t] == pending && has(prepared[t], keyShard[t]) && mayLockKey(keyShard[t]) -> holdsKey[t] = true }
#endif
  :: d_step { record[t] == pending && hasAllVotes && mustConfirm[t] == 0 && isSettled && (!readsRange[t] || isCovered) ->
       printf("txn: decide %d\n", t);
       writes[t] = holdsKey[t] && (!readsRange[t] || seen[t] == initial);
#ifdef RIVALS
       check(!(writes[0] && writes[1]), TWO_WINNERS);
#else
       /* A key that has expired since the vote is no phantom: the transaction takes effect before that expiry. */
       check(!readsRange[t] || ((seen[t] ^ current) & ~(seen[t] & expired)) == 0, PHANTOM);
       check(!readsRange[t] || (instants[t] & (seen[t] == initial -> maskOf(initial) : ~maskOf(initial))) != 0, NO_INSTANT);
#endif
       conclude(committed);
       if :: writes[t] -> change(key[t]) :: else fi }
#ifndef RIVALS
  :: d_step { record[t] == pending -> conclude(aborted); printf("txn: resolve aborts %d\n", t) }
#endif
  od
}

#ifdef NO_WRITE_WAITS
#define mayWrite(k) (ownerOf(k) != FROZEN && !keyIsLocked(k))
#else
#define mayWrite(k) (ownerOf(k) != FROZEN && !keyIsLocked(k) && !rangeIsLocked(ownerOf(k)))
#endif
#ifdef NO_FREEZE_BUSY
#define mayFreeze !keyIsLocked(1)
#else
#define mayFreeze (!keyIsLocked(1) && !rangeIsLocked(1))
#endif

inline write(k) { singleWrites++; stored = stored ^ maskOf(k); change(k); printf("client: write key %d\n", k) }

/* A key lock stops the expiry of its key, but a range lock does not. */
#define mayExpire(k) (has(expiring, k) && !keyIsLocked(k))
inline expire(k) {
  stored = stored & ~maskOf(k); change(k); expired = expired | maskOf(k); printf("client: key %d expires\n", k)
}

proctype Environment() {
  byte singleWrites;
end:
  do
#ifdef WRITES
  :: d_step { singleWrites < 2 && mayWrite(0) -> write(0) }
  :: d_step { singleWrites < 2 && mayWrite(1) -> write(1) }
#endif
#ifdef MOVE
  :: d_step { owner == 1 && mayFreeze -> owner = FROZEN; printf("ctl: freeze\n") }
  :: d_step { owner == FROZEN -> owner = 1; printf("ctl: unfreeze\n") }
  :: d_step { owner == FROZEN -> owner = TARGET; printf("ctl: install\n") }
#endif
  :: d_step { mayExpire(0) -> expire(0) }
  :: d_step { mayExpire(1) -> expire(1) }
  od
}

init {
  atomic {
#ifndef RIVALS
    select(initial : 0 .. 3);
#endif
    stored = initial;
#if defined(EXPIRY) && !defined(WRITES)
    /* The range may have changed since it was listed. */
    select(stored : 0 .. 3);
#endif
    current = stored;
#ifdef EXPIRY
    expiring = stored;
#endif
    run Transaction(0); run Transaction(1); run Environment()
  }
  timeout;
#ifdef RIVALS
  check(record[0] == committed && record[1] == committed, DEADLOCK);
  check(writes[0] || writes[1], NO_WINNER);
#endif
  check(holdsRange[0] + holdsRange[1] + holdsKey[0] + holdsKey[1] == 0 && stored == current, LEFTOVER)
}
