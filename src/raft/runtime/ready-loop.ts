/**
 * Runs one replica's turn: passes batched proposals and reads to the core, then sends, persists and applies each
 * `Ready` in the required order.
 */

import { index, type Ready, type ReplicaId } from '../core/index.ts';
import type { Applier } from './apply/applier.ts';
import type { PendingProposals } from './apply/pending-proposals.ts';
import { CommitTimer } from './commit-timer.ts';
import type { ReplicaContext } from './context/replica-context.ts';
import type { GroupPeers } from './group-peers.ts';
import type { LogWriter } from './log-writer.ts';
import type { ProposalGate, Proposer } from './proposal-gate.ts';
import type { ProposalInbox } from './proposal-inbox.ts';
import type { PendingReads } from './read/pending-reads.ts';
import type { CatchUpReader } from './snapshot/catch-up-reader.ts';
import type { LogCompaction } from './snapshot/log-compaction.ts';
import type { SnapshotInstaller } from './snapshot/snapshot-installer.ts';
import type { SnapshotSenders } from './snapshot/snapshot-senders.ts';

interface ReadyLoopParts {
  readonly gate: ProposalGate;
  readonly inbox: ProposalInbox;
  readonly proposals: PendingProposals;
  readonly reads: PendingReads;
  readonly peers: GroupPeers;
  readonly logWriter: LogWriter;
  readonly applier: Applier;
  readonly compaction: LogCompaction;
  readonly installer: SnapshotInstaller;
  readonly senders: SnapshotSenders;
  readonly catchUpReader: CatchUpReader;
}

export class ReadyLoop {
  readonly #context: ReplicaContext;
  readonly #parts: ReadyLoopParts;
  readonly #proposer: Proposer;
  readonly #commitTimer: CommitTimer;

  constructor(context: ReplicaContext, parts: ReadyLoopParts) {
    this.#context = context;
    this.#parts = parts;
    this.#proposer = { pending: parts.proposals, schedule: context.schedule };
    this.#commitTimer = new CommitTimer(context.environment.clock, context.environment.stats.commits);
  }

  /** Processes everything queued since the last turn. An exception stops the replica. */
  turn(): void {
    const { core } = this.#context;
    this.#takeProposals();
    this.#parts.reads.requestIndex((context) => core.readIndex(context));
    do {
      while (core.hasReady()) this.#handle(core.ready());
      this.#parts.installer.discardUnused();
      this.#apply();
      // Applying a membership change can advance the commit index.
    } while (core.hasReady());
    this.#parts.catchUpReader.run();
  }

  #takeProposals(): void {
    const { environment, core } = this.#context;
    const { gate, inbox, proposals, logWriter, applier } = this.#parts;
    if (inbox.empty) return;
    // On a full disk, writes in flight wait for space but new proposals fail fast.
    const { full } = environment.log;
    if (core.role === 'leader' && (full || applier.overloaded)) {
      inbox.rejectAll(full ? 'disk_full' : 'overloaded');
      if (full) core.probeDiskSpace();
      return;
    }
    const taken = inbox.take(proposals.size, !gate.admits(this.#proposer) || logWriter.inFlight);
    if (taken.length === 0) return;
    const { machine } = applier.state;
    const payloads = taken.map((proposal) => proposal.data);
    const isAwaited = payloads.some((data) => machine.mayApplyLate?.(data) !== true);
    const result = core.propose(payloads, isAwaited);
    if (!result.ok) {
      const reason = result.reason === 'too_many_uncommitted' ? 'overloaded' : result.reason;
      environment.stats.failedProposals[reason] += taken.length;
      for (const { waiter } of taken) waiter.rejected(reason);
      return;
    }
    gate.proposed(this.#proposer);
    this.#commitTimer.proposed(result.first + taken.length - 1, result.term);
    for (let i = 0; i < taken.length; i++) {
      proposals.add(index(result.first + i), result.term, taken[i]!.waiter);
    }
  }

  #handle(ready: Ready): void {
    const { core, schedule } = this.#context;
    const { peers, installer, logWriter, applier, reads } = this.#parts;
    // These messages need not wait for the write below, so a leader and its followers write the same entries in
    // parallel (dissertation section 10.2.1). Votes and acknowledgements are not among them; `LogWriter` sends those.
    peers.sendAll(ready.messages);
    if (ready.hardState !== null) installer.enterTerm(ready.hardState.term);
    if (ready.snapshot !== null) installer.install(ready);
    else if (ready.seq > 0) logWriter.write(ready);
    this.#commitTimer.committed(ready.committed);
    applier.appended(ready.entries);
    applier.push(ready.committed);
    if (ready.reads.length > 0) {
      reads.onReadStates(ready.reads);
      reads.applied(core.appliedIndex);
      if (reads.waiting) schedule();
    }
    for (const to of ready.snapshotsTo) this.#startSnapshot(to);
  }

  #apply(): void {
    const { applier, logWriter, reads, compaction } = this.#parts;
    const { switching } = logWriter;
    // Nothing is applied or compacted while a snapshot is being installed. The core's log already starts at the
    // snapshot, but the old state is still the active one.
    const applies = !switching && applier.apply();
    // Runs even if applying is paused, since earlier reads may already be satisfied.
    reads.applied(this.#context.core.appliedIndex);
    if (applies) compaction.run();
  }

  #startSnapshot(to: ReplicaId): void {
    const { peers, logWriter, senders } = this.#parts;
    const node = peers.nodeOf(to);
    if (node !== undefined && !logWriter.switching) senders.start(to, node);
  }
}
