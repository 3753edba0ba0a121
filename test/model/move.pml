/*
 * A model of one slot migrating back and forth between two shards, including cancelled moves.
 *
 * A shard is a state machine that applies entries atomically and never loses them (src/kv/storage/store). The controller is its
 * log (src/shardctrl/state/commands/batch.ts). The network is a growing set of messages, so each can arrive late, twice,
 * out of order or never. That also covers a deposed driver, because a command depends only on responses that the driver
 * once received (src/shardctrl/migration/batch-run.ts).
 *
 * Release and AbortImport drop the slot's records at once. Each replica deletes their rows later, which no command sees.
 *
 * With SPLIT, shard 1 starts blank, and moves to it are splits until one is published (docs/design/split.md). Only the
 * first state of its replicas is modelled, for two of them.
 *
 * Each guard has a flag (1 = enabled), and `npm run model` disables one at a time. A step is enabled only if it changes
 * something, so `timeout` identifies final states. docs/contributors/testing.md lists what is not modelled.
 */

#ifndef M
#define M 2            /* attempts to move the slot; each may be cancelled */
#endif
#ifndef W
#define W 2            /* writes, at most 3: odd ones put, even ones delete; retries are unlimited */
#endif
#ifndef DCR
#define DCR 1          /* crashes of the driver */
#endif
#ifndef SCR
#define SCR 1          /* crashes of the source's leader: pages in flight are lost */
#endif
#ifndef LAG
#define LAG 1          /* stale copies made by a deposed leader of the source */
#endif
#ifndef OLDLAG
#define OLDLAG 0       /* 1: a stale copy may predate BeginExport; digests may then never match, and the driver cancels */
#endif
#ifndef THAW
#define THAW 0         /* 1: a frozen move may be thawed and frozen again, once */
#endif
#ifndef ALONE
#define ALONE 0        /* in the first ALONE moves, the source may abort without the driver (orphaned-moves.ts) */
#endif
#ifndef SPLIT
#define SPLIT 0        /* 1: shard 1 starts from a checkpoint of shard 0 */
#endif
#ifndef LATE
#define LATE 1         /* 1: assert that no message of a finished move changes a shard */
#endif
#ifndef ANY
#define ANY 0          /* 1: assert that for all commands of a finished move, sent or not; needs far fewer states */
#endif
#ifndef ENDS
#define ENDS 1         /* 0: do not check final states */
#endif
#ifndef COPIED
#define COPIED 0       /* 1: assert equal digests once all pages of the frozen slot are confirmed */
#endif
#ifndef EPOCH
#define EPOCH 0        /* fence with map epochs instead of move ids. 1: accept an equal epoch; 2: only a higher one */
#endif
#ifndef SHAPE
#define SHAPE 0        /* 1: assert the valid combinations of slot fields, which conformance.test.ts relies on */
#endif

/* ---- guards in shards. A comment that starts with a name refers to that function in move-guards.ts ---- */
#ifndef G_BE_FLOOR     /* checkBeginExport: requires a move id above the highest seen */
#define G_BE_FLOOR 1
#endif
#ifndef G_BE_OWN       /* checkBeginExport: only at OWN */
#define G_BE_OWN 1
#endif
#ifndef G_PG_FLOOR     /* checkPage: starting an import requires a move id above the highest seen */
#define G_PG_FLOOR 1
#endif
#ifndef G_PG_NONE      /* checkPage: opens an import only at NONE */
#define G_PG_NONE 1
#endif
#ifndef G_PG_MOVE      /* checkPage: requires the slot's current move */
#define G_PG_MOVE 1
#endif
#ifndef G_PG_REV       /* a page's record wins only by a higher revision */
#define G_PG_REV 1
#endif
#ifndef G_PG_TOMB      /* the import keeps tombstones */
#define G_PG_TOMB 1
#endif
#ifndef G_NOTE         /* the source tracks dirty keys, so that a copy includes removals */
#define G_NOTE 1
#endif
#ifndef G_FZ_MOVE      /* checkFreeze: requires the slot's current move */
#define G_FZ_MOVE 1
#endif
#ifndef G_FZ_EXP       /* checkFreeze: requires an exporting slot (0: also an owned slot, for any move) */
#define G_FZ_EXP 1
#endif
#ifndef G_FZ_ROUND     /* checkFreeze: only a round later than the last */
#define G_FZ_ROUND 1
#endif
#ifndef G_FZ_APPLY     /* ownership is checked when a write is applied (0: when it is proposed) */
#define G_FZ_APPLY 1
#endif
#ifndef G_IN_MOVE      /* checkInstall: requires the slot's current move */
#define G_IN_MOVE 1
#endif
#ifndef G_IN_ROUND     /* checkInstall: requires a round that is not fenced */
#define G_IN_ROUND 1
#endif
#ifndef G_IN_SUM       /* Install requires the digest of the freeze */
#define G_IN_SUM 1
#endif
#ifndef G_IN_SREV      /* Install raises the revision counter to the source's */
#define G_IN_SREV 1
#endif
#ifndef G_FE_MOVE      /* checkFence: requires the slot's current move */
#define G_FE_MOVE 1
#endif
#ifndef G_FE_INST      /* checkFence: rejected after Install */
#define G_FE_INST 1
#endif
#ifndef G_TH_MOVE      /* checkThaw: requires the slot's current move */
#define G_TH_MOVE 1
#endif
#ifndef G_TH_ROUND     /* checkThaw: only the round that is frozen */
#define G_TH_ROUND 1
#endif
#ifndef G_AB_REC       /* checkAbortImport: the abort of an unseen move is recorded */
#define G_AB_REC 1
#endif
#ifndef G_AB_NONE      /* checkAbortImport: recorded only at NONE (0: it displaces another move) */
#define G_AB_NONE 1
#endif
#ifndef G_AB_FLOOR     /* checkAbortImport: recorded only for a move id above the highest seen */
#define G_AB_FLOOR 1
#endif
#ifndef G_AB_KEEP      /* AbortImport raises the highest move id seen */
#define G_AB_KEEP 1
#endif
#ifndef G_AB_INST      /* checkAbortImport: rejected after Install */
#define G_AB_INST 1
#endif
#ifndef G_AB_MOVE      /* checkAbortImport: ends only the import of its own move */
#define G_AB_MOVE 1
#endif
#ifndef G_UN_MOVE      /* checkUnfreeze: ends only the export of its own move */
#define G_UN_MOVE 1
#endif
#ifndef G_UN_REC       /* checkUnfreeze: the abort of an unseen move is recorded */
#define G_UN_REC 1
#endif
#ifndef G_UN_FLOOR     /* checkUnfreeze: recorded only for a move id above the highest seen */
#define G_UN_FLOOR 1
#endif
#ifndef G_RE_MOVE      /* checkRelease: requires the slot's current move */
#define G_RE_MOVE 1
#endif
#ifndef G_RE_FRZ       /* checkRelease: only while frozen (0: whatever the slot's state, any move) */
#define G_RE_FRZ 1
#endif
#ifndef G_IDEM         /* idempotency records travel with the slot and are in the digest */
#define G_IDEM 1
#endif

/* ---- guards in the controller and its driver ---- */
#ifndef G_UN_PROOF     /* Unfreeze is sent only after the destination answered `aborted` */
#define G_UN_PROOF 1
#endif
#ifndef G_TH_PROOF     /* Thaw is sent only after the destination confirmed Fence */
#define G_TH_PROOF 1
#endif
#ifndef G_RE_PROOF     /* Release is sent only after Install was confirmed */
#define G_RE_PROOF 1
#endif
#ifndef G_RE_PUB       /* Release is sent only after publish is committed (0: after Install is confirmed) */
#define G_RE_PUB 1
#endif
#ifndef G_TB_PROOF     /* without the driver, the source unfreezes only after `aborted` or a freeze in round LAST */
#define G_TB_PROOF 1
#endif
#ifndef G_PB_CUR       /* publish only for a move in flight */
#define G_PB_CUR 1
#endif
#ifndef G_PB_PROOF     /* publish only after Install was confirmed (0: after Install was sent) */
#define G_PB_PROOF 1
#endif
#ifndef G_NEXT         /* the next move waits until this one has ended on both shards (0: only for publish or cancel) */
#define G_NEXT 1
#endif
#ifndef G_CX_LOG       /* the cancellation is logged before anything is undone (0: kept in the driver's memory) */
#define G_CX_LOG 1
#endif
#ifndef G_REFUSED      /* a rejection makes the driver cancel (0: it retries forever) */
#define G_REFUSED 1
#endif

/* ---- guards of a split ---- */
#ifndef G_SP_FIRST     /* only the entry that starts the export forks (0: also its duplicates) */
#define G_SP_FIRST 1
#endif
#ifndef G_SP_EXACT     /* the checkpoint is taken at that entry (0: whenever the replica gets to it) */
#define G_SP_EXACT 1
#endif
#ifndef G_SP_BLANK     /* a fork fills only a blank replica (0: a replayed entry resets the child) */
#define G_SP_BLANK 1
#endif
#ifndef G_SP_NEW       /* each attempt has a new child */
#define G_SP_NEW 1
#endif
#ifndef G_SP_LOG       /* the driver logs that it may freeze before it does */
#define G_SP_LOG 1
#endif
#ifndef G_SP_SKIP      /* the abort of a split that is not frozen does not wait for the child */
#define G_SP_SKIP 1
#endif

/* ---- assertion names; spin.ts finds the number in the verifier's output ---- */
#define TWO_OWNERS  101   /* two owners */
#define WRONG_DATA  102   /* the owner lacks an effect or repeats a revision */
#define DATA_LOST   103   /* the last full copy is deleted */
#define TWO_EFFECTS 104   /* a retry has a second effect */
#define LATE_EFFECT 105   /* a late message changed a shard */
#define STUCK       106   /* a move never ends */
#define WRONG_MAP   107   /* map and shards differ at the end */
#define LEFT_OVERS  108   /* the other shard still has data of the slot */
#define NO_WRITES   109   /* the slot takes no writes at the end */
#define MISMATCH    110   /* digests differ although all was copied */
#define BAD_SHAPE   111   /* invalid combination of slot fields */
#define DIVERGED    112   /* the replicas of a child began with different states */
#define MUST(what, holds) assert((holds) || what == 0)

/* ---- states and outcomes, as src/shardctrl/model/shard-port.ts numbers them ---- */
#define NONE 0         /* nothing here */
#define OWN  1         /* serves */
#define EXP  2         /* serves and tracks changes */
#define FRZ  3         /* frozen: rejects requests */
#define IMP  4         /* importing */
#define BLANK 5        /* only here: a child without a leader, which responds to nothing */

#define OPEN 0
#define INST 1         /* how the newest move seen here ended: installed, */
#define ABRT 2         /* import aborted, */
#define UNDO 3         /* export undone, */
#define GAVE 4         /* released */

#define RUN  1         /* the move in the controller's log: running, */
#define CXL  2         /* cancelling, */
#define PUB  3         /* published, */
#define DONE 4         /* done, */
#define CANC 5         /* aborted */

/* commands sent */
#define cBE 1
#define cFz 2          /* Freeze, round 1 */
#define cIn 4          /* Install, round 1 */
#define cAb 8
#define cUn 16
#define cRe 32
#define cCo 256        /* copy */
#define cNf 512        /* Unfreeze was sent before AbortImport, so no further Freeze is sent */
#define cMy 1024       /* not a command: the driver has not crashed since it started the move */

/* responses received by the driver */
#define rBE 1
#define rFz 2
#define rIn 4
#define rAb 8
#define rUn 16
#define rRe 32
#define rNo 64         /* a rejection */

/* commands and responses of a thaw */
#define tFence 1         /* to the destination: do not install round 1 */
#define tFenced 2
#define tThaw 4
#define tThawed 8
#define tFz 16         /* Freeze, round 2 */
#define tIn 32         /* Install, round 2 */
#define tFrozen 64     /* response to Freeze, round 2 */

/* commands and responses of a source that aborts without the driver */
#define aAb 1          /* AbortImport */
#define aGone 2        /* the destination has aborted */
#define aFz 4          /* Freeze, in the round after all of the driver's */
#define aUn 8
#define LAST 3

/* per shard: slot state, current move, highest move seen, outcome, freeze round, fenced round */
byte st[2], mv[2], fl[2], out[2], fr[2], lr[2];
/* per shard: key present, key dirty; key or tombstone revision, revision counter, idempotency records */
bit pres[2], noted[2];
byte krev[2], srev[2], idm[2];

/* the controller's replicated state; `canc`: only in the driver's memory */
byte pm[M+1], ep[M+1];
bit frm[M+1], will[M+1], canc[M+1];
bit own; byte epoch = 1;

/* the network, as bit sets; `fzs` and `ins` are each round's digest in the Freeze response and in Install */
short cmd[M+1];
byte rep[M+1], thw[M+1], fzs[(M+1)*2], ins[(M+1)*2];
short pg[M+1];
#if ALONE
byte aln[M+1];
#endif
#if COPIED
short dl[M+1];         /* pages that the destination has confirmed */
#endif

#if SPLIT
/* per move: it is a split; the log says that it may be frozen; the digest at the entry that forks, plus 1 */
bit spl[M+1], cut[M+1];
short forked[M+1];
/* the first state of two replicas of the child, as move * 256 + digest, or 0 */
short first[2];
bit formed, retired;
#define isSplit (spl[m])
#else
#define isSplit 0
#endif

/* ground truth for the invariants */
bit gpres; byte gkrev, grev, gidm;
byte dcr = DCR, scr = SCR, lag = LAG;

#define clean(s)  (!pres[s] && !idm[s])
#define serves(s) (st[s] == OWN || st[s] == EXP)
#define holds(s)  (serves(s) || st[s] == FRZ)
#define truth(s)  (pres[s] == gpres && krev[s] == gkrev && srev[s] == grev && idm[s] == gidm)

#if EPOCH
#define SAME(x, m)  (ep[x] == ep[m] && x != 0)
#if EPOCH == 1
#define NEWER(m, x) (x == 0 || ep[m] >= ep[x])
#else
#define NEWER(m, x) (x == 0 || ep[m] > ep[x])
#endif
#else
#define SAME(x, m)  (x == m)
#define NEWER(m, x) (m > x)
#endif

/*
 * ---- the guards table: `do` macros allow a step; `says` macros give the response when nothing changes ----
 * conformance.test.ts compares this section with src/kv/storage/store/migration/move-guards.ts, so keep each definition on one
 * line. s: shard; m: move; r: round.
 */
#define was(s, m, o)        (SAME(fl[s], m) && out[s] == o)
#define doBegin(s, m)       ((st[s] == OWN || !G_BE_OWN) && (NEWER(m, fl[s]) || !G_BE_FLOOR))
#define saysBegun(s, m)     ((st[s] == EXP || st[s] == FRZ) && SAME(mv[s], m))
#define doOpen(s, m)        ((st[s] == NONE || (!G_PG_NONE && st[s] != NONE && st[s] != IMP)) && (NEWER(m, fl[s]) || !G_PG_FLOOR))
#define doJoin(s, m)        (st[s] == IMP && (SAME(mv[s], m) || !G_PG_MOVE))
#define doFreeze(s, m, r)   ((st[s] == EXP && (SAME(mv[s], m) || !G_FZ_MOVE || !G_FZ_EXP) && (r > fr[s] || !G_FZ_ROUND)) || (!G_FZ_EXP && st[s] == OWN))
#define saysFrozen(s, m, r) (st[s] == FRZ && SAME(mv[s], m) && r == fr[s])
#define saysOver(s, m, r)   (SAME(mv[s], m) && ((st[s] == EXP && r <= fr[s]) || (st[s] == FRZ && r < fr[s])))
#define doInstall(s, m, r)  (st[s] == IMP && (SAME(mv[s], m) || !G_IN_MOVE) && (r > lr[s] || !G_IN_ROUND))
#define saysInstalled(s, m) (was(s, m, INST))
#define saysAborted(s, m)   (was(s, m, ABRT))
#define doFence(s, m, r)      (st[s] == IMP && (SAME(mv[s], m) || !G_FE_MOVE) && r > lr[s])
#define saysFenced(s, m, r) ((st[s] == IMP && SAME(mv[s], m) && r <= lr[s]) || (!G_FE_INST && saysInstalled(s, m)))
#define doThaw(s, m, r)     (st[s] == FRZ && (SAME(mv[s], m) || !G_TH_MOVE) && (r == fr[s] || !G_TH_ROUND))
#define saysThawed(s, m, r) (SAME(mv[s], m) && r > 0 && ((st[s] == FRZ && r < fr[s]) || (st[s] == EXP && r <= fr[s])))
#define doAbort(s, m)       ((st[s] == IMP && (SAME(mv[s], m) || !G_AB_MOVE)) || (G_AB_REC && (st[s] == NONE || !G_AB_NONE) && (NEWER(m, fl[s]) || !G_AB_FLOOR) && !saysAborted(s, m)) || (!G_AB_INST && saysInstalled(s, m) && st[s] == OWN))
#define doUnfreeze(s, m)    (((st[s] == EXP || st[s] == FRZ) && (SAME(mv[s], m) || !G_UN_MOVE)) || (G_UN_REC && st[s] == OWN && (NEWER(m, fl[s]) || !G_UN_FLOOR) && !was(s, m, UNDO)))
#define saysUndone(s, m)    (was(s, m, UNDO) || m < fl[s] || (!G_UN_REC && st[s] == OWN))
#define doRelease(s, m)      ((st[s] == FRZ && (SAME(mv[s], m) || !G_RE_MOVE)) || (!G_RE_FRZ && holds(s)))
#define saysReleased(s, m)   (was(s, m, GAVE) || m < fl[s])
#define takesWrites(s)      (serves(s) || (!G_FZ_APPLY && st[s] == FRZ))
/* ---- end of the guards table ---- */

/* ---- digests: the key with its revision, and the idempotency records ---- */
#define sum(s)         (pres[s] | (krev[s] << 1) | (srev[s] << 3) | (idm[s] << 5))
#define sumsrev(c)     ((c >> 3) & 3)
#define equalSum(s, c) (pres[s] == (c & 1) && (!pres[s] || krev[s] == ((c >> 1) & 3)) && (!G_IDEM || idm[s] == (c >> 5)))

/*
 * ---- pages: one bit per possible page ----
 * A copy sends keys, removals and idempotency records. An empty page also starts the import.
 */
#define pageK(r) (1 << (r - 1))
#define pageT(r) (1 << (2 + r))
#define pageI(i) (1 << (6 + i))
#if G_IDEM
#define carried(s) (idm[s])
#else
#define carried(s) (0)
#endif
#define copyOf(s) ((pres[s] -> pageK(krev[s]) : (noted[s] -> pageT(srev[s]) : 0)) | pageI(carried(s)))

#define S frm[m]
#define D (1 - frm[m])

inline invariants() {
  MUST(TWO_OWNERS, !(serves(0) && serves(1)));
  MUST(WRONG_DATA, !serves(0) || truth(0));
  MUST(WRONG_DATA, !serves(1) || truth(1));
  MUST(DATA_LOST, (holds(0) && truth(0)) || (holds(1) && truth(1)));
#if SHAPE
  shaped(0); shaped(1)
#endif
}
inline shaped(s) {
  MUST(BAD_SHAPE, !(st[s] == NONE || st[s] == OWN) || mv[s] == 0);
  MUST(BAD_SHAPE, !(st[s] == NONE) || (fl[s] == 0 && out[s] == OPEN) || out[s] == ABRT || out[s] == GAVE);
  MUST(BAD_SHAPE, !(st[s] == OWN) || (fl[s] == 0 && out[s] == OPEN) || out[s] == INST || out[s] == UNDO);
  MUST(BAD_SHAPE, !(st[s] == EXP || st[s] == FRZ || st[s] == IMP) || (mv[s] == fl[s] && out[s] == OPEN && mv[s] > 0));
  MUST(BAD_SHAPE, !(st[s] == FRZ) || fr[s] > 0)
}
inline inFlight() {
#if LATE && !SPLIT
  MUST(LATE_EFFECT, pm[m] == RUN || pm[m] == CXL || pm[m] == PUB)
#elif LATE
  /* late messages may change a child that has been retired, but must not make it an owner */
  MUST(LATE_EFFECT, pm[m] == RUN || pm[m] == CXL || pm[m] == PUB || (retired && st[1] != BLANK))
#else
  skip
#endif
}

/* ---- the destination merges a page: the key, its removal, or idempotency records ---- */
#define winsK(d, r) (G_PG_REV -> r > krev[d] : (!pres[d] || krev[d] != r))
#define winsT(d, r) (G_PG_REV -> r > krev[d] && (G_PG_TOMB || pres[d]) : pres[d])
inline mergeK(d, r) { if :: winsK(d, r) -> pres[d] = 1; krev[d] = r :: else fi }
inline mergeT(d, r) { if :: winsT(d, r) -> pres[d] = 0; krev[d] = (G_PG_TOMB -> r : 0) :: else fi }
inline mergeI(d, i) { idm[d] = idm[d] | i }
inline openImport() { st[D] = IMP; mv[D] = m; fl[D] = m; out[D] = OPEN; fr[D] = 0; lr[D] = 0; noted[D] = 0 }
mtype = { key, removal, tokens };
#define arrives(page) ((pg[m] & (page)) && (cmd[m] & cCo))
#if COPIED
#define confirm(page) dl[m] = dl[m] | (page)
#define unconfirmed(page) (!(dl[m] & (page)))
#else
#define confirm(page) skip
#define unconfirmed(page) 0
#endif
#define DELIVER(bits, news, merge, kind, n) \
  :: d_step { arrives(bits) && doOpen(D, m) -> \
       inFlight(); openImport(); merge; confirm(bits); printf("%d: page with %e %d opens import %d\n", D, kind, n, m); invariants() } \
  :: d_step { arrives(bits) && doJoin(D, m) && ((news) || unconfirmed(bits)) -> \
       if :: (news) -> inFlight(); merge; printf("%d: page with %e %d of %d\n", D, kind, n, m) :: else fi; confirm(bits); invariants() }

inline disown(s) { st[s] = NONE; mv[s] = 0; pres[s] = 0; krev[s] = 0; idm[s] = 0 }

#define ended(m) (pm[m] == DONE || pm[m] == CANC)
#define takenInRound(r) (doFreeze(S, m, r) || doThaw(S, m, r) || doFence(D, m, r) || doInstall(D, m, r))
#define anyTaken (doBegin(S, m) || doOpen(D, m) || doJoin(D, m) || doAbort(D, m) || doUnfreeze(S, m) || doRelease(S, m) || \
                  takenInRound(1) || takenInRound(2) || takenInRound(LAST))
inline endAs(how) {
  pm[m] = how;
#if ANY
  cmd[m] = 0; rep[m] = 0; thw[m] = 0; pg[m] = 0;
  fzs[m*2] = 0; fzs[m*2+1] = 0; ins[m*2] = 0; ins[m*2+1] = 0;
#if ALONE
  aln[m] = 0;
#endif
#if COPIED
  dl[m] = 0;
#endif
#endif
}

inline start() {
  pm[m] = RUN; cmd[m] = cMy; frm[m] = own; ep[m] = epoch;
#if SPLIT
  spl[m] = !formed;
  if
  :: m > 1 && !formed && G_SP_NEW ->
     /* a new child, which no message of the last attempt reaches */
     disown(1); st[1] = BLANK; fl[1] = 0; out[1] = OPEN; lr[1] = 0; srev[1] = 0; first[0] = 0; first[1] = 0;
     cmd[m-1] = cmd[m-1] & (cBE | cFz | cUn | cNf); rep[m-1] = 0; thw[m-1] = 0; pg[m-1] = 0; forked[m-1] = 0
  :: else
  fi;
  retired = 0
#endif
}

#if SPLIT
#define checkpoint (G_SP_EXACT -> forked[m] - 1 : sum(S))
inline startChild(digest) {
  openImport(); pres[D] = digest & 1; krev[D] = (digest >> 1) & 3; srev[D] = sumsrev(digest); idm[D] = (digest >> 5) & 7;
  invariants()
}
#define FORK(i) \
  :: d_step { forked[m] && !first[i] -> \
       first[i] = m * 256 + checkpoint; printf("replica %d forks in move %d\n", i, m); \
       MUST(DIVERGED, !first[1 - i] || first[1 - i] == first[i]) }
#endif

proctype Move(byte m) {
end:
  do
  /* ---- controller: start_batch, cancel_batch, publish, batch_done, batch_aborted ---- */
#define mayStart (pm[m] == 0 && (m == 1 || pm[m-1] >= DONE || (!G_NEXT && pm[m-1] >= CXL)))
  :: d_step { mayStart -> start(); will[m] = 0; printf("ctl: start move %d from %d\n", m, own) }
  :: d_step { mayStart -> start(); will[m] = 1; printf("ctl: start move %d from %d, will be cancelled\n", m, own) }
  :: d_step { pm[m] == RUN && !canc[m] && (will[m] || (rep[m] & rNo)) ->
       if :: G_CX_LOG -> pm[m] = CXL :: else -> canc[m] = 1 fi; will[m] = 0; printf("ctl: cancel %d\n", m) }
  :: d_step { ((rep[m] & rIn) || (!G_PB_PROOF && (cmd[m] & cIn))) && ((rep[m] & rFz) || (thw[m] & tFrozen)) &&
              (pm[m] == RUN || pm[m] == CXL || (!G_PB_CUR && pm[m] > PUB && own == frm[m])) ->
       epoch = (pm[m] < PUB -> epoch + 1 : epoch); pm[m] = (pm[m] < PUB -> PUB : pm[m]); own = D; will[m] = 0;
#if SPLIT
       formed = 1;
#endif
       printf("ctl: publish %d\n", m) }
  :: d_step { (rep[m] & rRe) && pm[m] == PUB -> endAs(DONE); printf("ctl: %d done\n", m) }
  :: d_step { (rep[m] & rUn) && ((rep[m] & rAb) || !(cmd[m] & cNf) || (isSplit && G_SP_SKIP)) && (pm[m] == CXL || (pm[m] == RUN && canc[m])) ->
       endAs(CANC);
#if SPLIT
       retired = isSplit;
#endif
       printf("ctl: %d aborted\n", m) }
#if ANY
  :: d_step { ended(m) && anyTaken -> printf("a command of %d would be taken\n", m); MUST(LATE_EFFECT, 0) }
#endif

  /* ---- driver: what it may send ---- */
  :: d_step { pm[m] == RUN && !(cmd[m] & cBE) -> cmd[m] = cmd[m] | cBE }
#if SPLIT
  :: d_step { isSplit && pm[m] == RUN && (rep[m] & rBE) && st[D] != BLANK && !cut[m] -> cut[m] = 1 }
  :: d_step { isSplit && pm[m] == CXL && !cut[m] && !(cmd[m] & cUn) -> cmd[m] = cmd[m] | cUn | cNf }
#define mayFreeze (!isSplit || cut[m] || (!G_SP_LOG && st[D] != BLANK))
#else
#define mayFreeze 1
#endif
  :: d_step { (rep[m] & (rBE | rIn)) && mayFreeze && !(cmd[m] & (cFz | cNf)) -> cmd[m] = cmd[m] | cFz }
  :: d_step { (rep[m] & (rBE | rIn)) && !(cmd[m] & cCo) -> cmd[m] = cmd[m] | cCo }
  :: d_step { (rep[m] & rFz) && (!(cmd[m] & cIn) || ins[m*2] != fzs[m*2]) -> cmd[m] = cmd[m] | cIn; ins[m*2] = fzs[m*2] }
#if THAW
  :: d_step { (rep[m] & rFz) && !(thw[m] & (tFence | tThaw)) && pm[m] == RUN ->
       thw[m] = thw[m] | (G_TH_PROOF -> tFence : tThaw); printf("ctl: thaw of %d wanted\n", m) }
  :: d_step { (thw[m] & tFenced) && !(thw[m] & tThaw) -> thw[m] = thw[m] | tThaw }
  :: d_step { (thw[m] & tThawed) && !(thw[m] & tFz) && !(cmd[m] & cNf) -> thw[m] = thw[m] | tFz }
  :: d_step { (thw[m] & tFrozen) && (!(thw[m] & tIn) || ins[m*2+1] != fzs[m*2+1]) -> thw[m] = thw[m] | tIn; ins[m*2+1] = fzs[m*2+1] }
#endif
  :: d_step { (pm[m] == CXL || (canc[m] && pm[m] < DONE)) && !(cmd[m] & cAb) -> cmd[m] = cmd[m] | cAb }
  :: d_step { (pm[m] == CXL || (canc[m] && pm[m] < DONE)) && ((rep[m] & rAb) || !G_UN_PROOF) && !(cmd[m] & cUn) -> cmd[m] = cmd[m] | cUn }
  /* a slot that is certainly not frozen can be unfrozen without waiting for the destination */
#define served (!(cmd[m] & cFz) || ((thw[m] & tThawed) && !(thw[m] & tFz)))
  :: d_step { pm[m] == CXL && (cmd[m] & cMy) && served && !(cmd[m] & cUn) -> cmd[m] = cmd[m] | cUn | cNf }
  :: d_step { (pm[m] == PUB || (!G_RE_PUB && (rep[m] & rIn)) || (!G_RE_PROOF && (cmd[m] & cIn))) && !(cmd[m] & cRe) -> cmd[m] = cmd[m] | cRe }

  /* ---- source: BeginExport ---- */
  :: d_step { (cmd[m] & cBE) && doBegin(S, m) ->
       inFlight(); st[S] = EXP; mv[S] = m; fl[S] = m; out[S] = OPEN; noted[S] = 0; fr[S] = 0; lr[S] = 0; rep[m] = rep[m] | rBE;
#if SPLIT
       forked[m] = (isSplit -> sum(S) + 1 : 0);
#endif
       printf("%d: BeginExport %d\n", S, m); invariants() }
  :: d_step { (cmd[m] & cBE) && saysBegun(S, m) && !(rep[m] & rBE) -> rep[m] = rep[m] | rBE }
  :: d_step { (cmd[m] & cBE) && G_REFUSED && pm[m] == RUN && m <= fl[S] && !saysBegun(S, m) && !(rep[m] & rNo) -> rep[m] = rep[m] | rNo }

#if SPLIT
  /* ---- a replica forks, however late: the source may replay its log. One is enough, the other gets a snapshot ---- */
  FORK(0)
  FORK(1)
  :: d_step { st[D] == BLANK && first[0] / 256 == m -> printf("%d: starts importing %d\n", D, m); startChild(first[0]) }
  :: d_step { !G_SP_BLANK && forked[m] && st[D] == OWN -> printf("%d: reset by a replay\n", D); startChild(first[0]) }
  :: d_step { !G_SP_FIRST && forked[m] && saysBegun(S, m) && forked[m] != sum(S) + 1 -> forked[m] = sum(S) + 1; printf("%d: a duplicate forks\n", S) }
  :: d_step { forked[m] && !first[0] -> forked[m] = 0; will[m] = 1; printf("the checkpoints of %d fail\n", m) }
#endif

  /* ---- source: copies at any time once requested, and stale copies by a deposed leader ---- */
  :: d_step { (cmd[m] & cCo) && (pg[m] & copyOf(S)) != copyOf(S) -> pg[m] = pg[m] | copyOf(S); printf("%d: copy for %d\n", S, m) }
  :: d_step { lag > 0 && pm[m] == RUN && ((st[S] == EXP && mv[S] == m) || (OLDLAG && will[m] && st[S] == OWN)) && (pg[m] & copyOf(S)) != copyOf(S) ->
       lag--; pg[m] = pg[m] | copyOf(S); printf("%d: early copy for %d\n", S, m) }

  /* ---- source: Freeze, Thaw ---- */
  :: d_step { (cmd[m] & cFz) && doFreeze(S, m, 1) ->
       inFlight(); st[S] = FRZ; fr[S] = 1; fzs[m*2] = sum(S); rep[m] = rep[m] | rFz; printf("%d: Freeze %d\n", S, m); invariants() }
  :: d_step { (cmd[m] & cFz) && saysFrozen(S, m, 1) && (!(rep[m] & rFz) || fzs[m*2] != sum(S)) -> fzs[m*2] = sum(S); rep[m] = rep[m] | rFz }
#if THAW
  :: d_step { (cmd[m] & cFz) && saysOver(S, m, 1) && !(thw[m] & tThawed) -> thw[m] = thw[m] | tThawed }
  :: d_step { (thw[m] & tThaw) && doThaw(S, m, 1) -> inFlight(); st[S] = EXP; thw[m] = thw[m] | tThawed; printf("%d: Thaw %d\n", S, m); invariants() }
  :: d_step { (thw[m] & tThaw) && saysThawed(S, m, 1) && !(thw[m] & tThawed) -> thw[m] = thw[m] | tThawed }
  :: d_step { (thw[m] & tFz) && doFreeze(S, m, 2) ->
       inFlight(); st[S] = FRZ; fr[S] = 2; fzs[m*2+1] = sum(S); thw[m] = thw[m] | tFrozen; printf("%d: Freeze %d round 2\n", S, m); invariants() }
  :: d_step { (thw[m] & tFz) && saysFrozen(S, m, 2) && (!(thw[m] & tFrozen) || fzs[m*2+1] != sum(S)) -> fzs[m*2+1] = sum(S); thw[m] = thw[m] | tFrozen }

  /* ---- destination: Fence ---- */
  :: d_step { (thw[m] & tFence) && doFence(D, m, 1) -> inFlight(); lr[D] = 1; thw[m] = thw[m] | tFenced; printf("%d: Fence %d round 1\n", D, m) }
  :: d_step { (thw[m] & tFence) && saysFenced(D, m, 1) && !(thw[m] & tFenced) -> thw[m] = thw[m] | tFenced }
  :: d_step { (thw[m] & tFence) && G_FE_INST && saysInstalled(D, m) && !(rep[m] & rIn) -> rep[m] = rep[m] | rIn }
#endif

  /* ---- destination: a page ---- */
  DELIVER(pageK(1), winsK(D, 1), mergeK(D, 1), key, 1)
#if W > 1
  DELIVER(pageT(2), winsT(D, 2), mergeT(D, 2), removal, 2)
#endif
#if W > 2
  DELIVER(pageK(3), winsK(D, 3), mergeK(D, 3), key, 3)
#endif
  DELIVER(pageI(0), 0, skip, tokens, 0)
  DELIVER(pageI(1), (~idm[D] & 1), mergeI(D, 1), tokens, 1)
#if W > 1
  DELIVER(pageI(3), (~idm[D] & 3), mergeI(D, 3), tokens, 3)
#endif
#if W > 2
  DELIVER(pageI(7), (~idm[D] & 7), mergeI(D, 7), tokens, 7)
#endif

  /* ---- destination: Install ---- */
#define INSTALL(asked, r) \
  :: d_step { (asked) && doInstall(D, m, r) && (equalSum(D, ins[m*2+r-1]) || !G_IN_SUM) -> \
       inFlight(); st[D] = OWN; out[D] = INST; mv[D] = 0; \
       srev[D] = (G_IN_SREV && sumsrev(ins[m*2+r-1]) > srev[D] -> sumsrev(ins[m*2+r-1]) : srev[D]); \
       krev[D] = (pres[D] -> krev[D] : 0); rep[m] = rep[m] | rIn; printf("%d: Install %d round %d\n", D, m, r); invariants() }
  INSTALL(cmd[m] & cIn, 1)
#if THAW
  INSTALL(thw[m] & tIn, 2)
#define installAsked ((cmd[m] & cIn) || (thw[m] & tIn))
#else
#define installAsked (cmd[m] & cIn)
#endif
  :: d_step { installAsked && saysInstalled(D, m) && !(rep[m] & rIn) -> rep[m] = rep[m] | rIn }
  :: d_step { installAsked && G_REFUSED && saysAborted(D, m) && pm[m] == RUN && !(rep[m] & rNo) -> rep[m] = rep[m] | rNo }
#if COPIED
  :: d_step { (cmd[m] & cIn) && doInstall(D, m, 1) && saysFrozen(S, m, 1) && (dl[m] & copyOf(S)) == copyOf(S) && !equalSum(D, sum(S)) ->
       printf("%d: digests of %d differ\n", D, m); MUST(MISMATCH, 0) }
#endif

  /* ---- destination: AbortImport ---- */
  :: d_step { (cmd[m] & cAb) && doAbort(D, m) ->
       inFlight(); disown(D); fl[D] = (G_AB_KEEP -> m : m - 1); out[D] = ABRT;
       rep[m] = rep[m] | rAb; printf("%d: AbortImport %d\n", D, m); invariants() }
  :: d_step { (cmd[m] & cAb) && (saysAborted(D, m) || ((!G_AB_REC || !G_AB_KEEP) && st[D] == NONE)) && !(rep[m] & rAb) ->
       rep[m] = rep[m] | rAb; printf("%d: AbortImport %d answered: aborted\n", D, m) }
  :: d_step { (cmd[m] & cAb) && saysInstalled(D, m) && !(rep[m] & rIn) -> rep[m] = rep[m] | rIn }

  /* ---- source: Unfreeze ---- */
  :: d_step { (cmd[m] & cUn) && doUnfreeze(S, m) ->
       inFlight(); st[S] = OWN; out[S] = UNDO; fl[S] = m; noted[S] = 0; mv[S] = 0; rep[m] = rep[m] | rUn;
       printf("%d: Unfreeze %d\n", S, m); invariants() }
  :: d_step { (cmd[m] & cUn) && saysUndone(S, m) && !(rep[m] & rUn) -> rep[m] = rep[m] | rUn }

#if ALONE
  /* ---- source: aborts without the driver. If the destination is unreachable, round LAST fences the driver ---- */
  :: d_step { m <= ALONE && st[S] == EXP && mv[S] == m && !(aln[m] & aAb) -> aln[m] = aln[m] | aAb }
  :: d_step { (aln[m] & aAb) && doAbort(D, m) ->
       inFlight(); disown(D); fl[D] = m; out[D] = ABRT;
       aln[m] = aln[m] | aGone; printf("%d: AbortImport %d, without a driver\n", D, m); invariants() }
  :: d_step { (aln[m] & aAb) && saysAborted(D, m) && !(aln[m] & aGone) -> aln[m] = aln[m] | aGone }
  :: d_step { m <= ALONE && st[S] == EXP && mv[S] == m && !(aln[m] & aFz) -> aln[m] = aln[m] | aFz }
  :: d_step { (aln[m] & aFz) && doFreeze(S, m, LAST) ->
       inFlight(); st[S] = FRZ; fr[S] = LAST; printf("%d: Freeze %d in the last round\n", S, m); invariants() }
  :: d_step { ((aln[m] & aGone) || saysFrozen(S, m, LAST) || (!G_TB_PROOF && (aln[m] & aFz))) && !(aln[m] & aUn) -> aln[m] = aln[m] | aUn }
  :: d_step { (aln[m] & aUn) && doUnfreeze(S, m) ->
       inFlight(); st[S] = OWN; out[S] = UNDO; fl[S] = m; noted[S] = 0; mv[S] = 0; printf("%d: Unfreeze %d, without a driver\n", S, m); invariants() }
  /* the response to the next page informs the driver */
  :: d_step { pm[m] == RUN && (cmd[m] & cCo) && saysAborted(D, m) && !(rep[m] & rNo) -> rep[m] = rep[m] | rNo }
#endif

  /* ---- source: Release ---- */
  :: d_step { (cmd[m] & cRe) && doRelease(S, m) ->
       inFlight(); out[S] = GAVE; noted[S] = 0; rep[m] = rep[m] | rRe;
       disown(S); printf("%d: Release %d\n", S, m); invariants() }
  :: d_step { (cmd[m] & cRe) && saysReleased(S, m) && !(rep[m] & rRe) -> rep[m] = rep[m] | rRe }
  od
}

/* Clients write in order and retry until they get a response. A retry of a recorded write has no effect. */
#define before(i) ((1 << (i-1)) - 1)
#define WRITE(s, i) \
  :: d_step { takesWrites(s) && !(idm[s] & (1 << (i-1))) && ((gidm & before(i)) == before(i)) -> \
       printf("client: write %d at %d\n", i, s); \
       MUST(TWO_EFFECTS, !(gidm & (1 << (i-1)))); \
       gidm = gidm | (1 << (i-1)); grev++; gpres = i & 1; gkrev = ((i & 1) -> grev : 0); \
       idm[s] = idm[s] | (1 << (i-1)); srev[s]++; pres[s] = i & 1; krev[s] = ((i & 1) -> srev[s] : 0); \
       noted[s] = (G_NOTE && st[s] == EXP -> 1 : noted[s]); invariants() }
proctype Client() {
end:
  do
  WRITE(0, 1)
  WRITE(1, 1)
#if W > 1
  WRITE(0, 2)
  WRITE(1, 2)
#endif
#if W > 2
  WRITE(0, 3)
  WRITE(1, 3)
#endif
  od
}

/* A driver crash loses its responses and maybe its commands in flight. The copy request stays, to save states. */
inline forget(i) { rep[i] = 0; canc[i] = 0; fzs[i*2] = 0; fzs[i*2+1] = 0; thw[i] = thw[i] & ~(tFenced | tThawed | tFrozen); cmd[i] = cmd[i] & ~cMy }
inline lose(i) { cmd[i] = cmd[i] & cCo; ins[i*2] = 0; ins[i*2+1] = 0; thw[i] = 0 }
proctype Crash() {
  byte i;
end:
  do
  :: d_step { dcr > 0 -> dcr--; i = 1; printf("driver crashes, responses lost\n");
       do :: i <= M -> forget(i); i++ :: else -> break od; i = 0 }
  :: d_step { dcr > 0 -> dcr--; i = 1; printf("driver crashes, responses and commands lost\n");
       do :: i <= M -> forget(i); lose(i); i++ :: else -> break od; i = 0 }
  :: d_step { scr > 0 -> scr--; i = 1; printf("shard leader crashes, pages lost\n");
       do :: i <= M -> pg[i] = 0; i++ :: else -> break od; i = 0 }
  od
}

proctype CheckFinalState() {
  timeout ->
    MUST(STUCK, ended(1));
#if M > 1
    MUST(STUCK, ended(2));
#endif
#if M > 2
    MUST(STUCK, ended(3));
#endif
#if SPLIT
#define deleted retired
#else
#define deleted 0
#endif
    MUST(WRONG_MAP, st[own] == OWN && (deleted || st[1 - own] == NONE));
    MUST(LEFT_OVERS, deleted || (clean(1 - own) && krev[1 - own] == 0));
    MUST(NO_WRITES, gidm == (1 << W) - 1)
}

init {
  atomic {
    st[0] = OWN;
    st[1] = (SPLIT -> BLANK : NONE);
    run Move(1);
#if M > 1
    run Move(2);
#endif
#if M > 2
    run Move(3);
#endif
    run Client(); run Crash();
#if ENDS
    run CheckFinalState()
#endif
  }
}
