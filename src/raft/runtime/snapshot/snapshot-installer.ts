/**
 * Replaces a replica's state with a received snapshot (dissertation section 5.1).
 *
 * The staged engine is opened first, so an unusable snapshot is never installed. It is then offered to the core. If the
 * core accepts it, one log record discards the entries and names the new engine. A crash thus leaves either the old log
 * with the old state or the new log with the new state, never a gap between state and log. The leader gets its
 * acknowledgement only when that record is durable. A snapshot that is obsolete, or that arrives while another is
 * staged, is dropped.
 */
import { type Message, MessageType, type NodeId, type Ready, type Term } from '../../core/index.ts';
import type { SnapshotRecord } from '../../ports.ts';
import { AppliedState } from '../apply/applied-state.ts';
import type { Applier } from '../apply/applier.ts';
import { createState, type OpenState } from '../apply/open-state.ts';
import type { PendingProposals } from '../apply/pending-proposals.ts';
import type { RowCache } from '../apply/row-cache.ts';
import { checkContinues } from '../apply/term-history.ts';
import { asError, UnsupportedFormatError } from '../context/corruption.ts';
import type { ReplicaContext } from '../context/replica-context.ts';
import type { SnapshotFrame } from './snapshot-codec.ts';
import { type BeginFrame, SnapshotReceiver, type StagedSnapshot } from './snapshot-receiver.ts';

/** Writes the log record that switches a replica to a received snapshot. */
export interface SwitchWriter {
  /** True while that record is being written. */
  readonly switching: boolean;
  /** Persists `ready` together with `snapshot`, then calls `onDurable` before notifying the core. */
  writeSwitch(ready: Ready, snapshot: SnapshotRecord, onDurable: () => void): void;
}

interface SnapshotInstallerParts {
  readonly logWriter: SwitchWriter;
  readonly rowCache: RowCache;
  readonly applier: Applier;
  readonly proposals: PendingProposals;
  /** Delivers a message to the core. */
  readonly step: (message: Message) => void;
}

/** A fully received snapshot. */
interface Incoming {
  readonly staged: StagedSnapshot;
  readonly state: OpenState;
  /** The core has seen it. If the next Ready does not carry it, it was ignored. */
  offered: boolean;
}

export class SnapshotInstaller {
  readonly #context: ReplicaContext;
  readonly #parts: SnapshotInstallerParts;
  readonly #receiver: SnapshotReceiver;
  #incoming: Incoming | null = null;
  /** Pending opens, closes and removals of engines. Never rejects. */
  #background: Promise<unknown> = Promise.resolve();

  constructor(context: ReplicaContext, parts: SnapshotInstallerParts) {
    this.#context = context;
    this.#parts = parts;
    const { environment, group, id, lifecycle, event } = context;
    this.#receiver = new SnapshotReceiver({
      clock: environment.clock,
      replica: id,
      engines: environment.engines,
      newEngineName: () => environment.newEngineName(group),
      send: environment.sendSnapshot,
      staged: (snapshot) => this.#stage(snapshot),
      skipIfObsolete: (begin) => this.#skipIfObsolete(begin),
      charge: (work) => environment.throttle?.charge('snapshot', work),
      event: (text) => event('warn', text),
      failed: (error) => lifecycle.fatal(error),
    });
  }

  /** True while a snapshot is being received or installed. */
  get inProgress(): boolean {
    return this.#incoming !== null || this.#receiver.receiving;
  }

  enterTerm(term: Term): void {
    this.#receiver.enterTerm(term);
  }

  onFrame(from: NodeId, frame: SnapshotFrame): void {
    this.#receiver.onFrame(from, frame);
  }

  /** The core answers an obsolete snapshot with its commit index, and needs no data for that. */
  #skipIfObsolete(begin: BeginFrame): boolean {
    const isObsolete = begin.index <= this.#context.core.commit;
    if (isObsolete) this.#stepInstall({ ...begin, meta: begin });
    return isObsolete;
  }

  #stage(staged: StagedSnapshot): Promise<void> {
    const { environment, group, lifecycle } = this.#context;
    if (this.#incoming !== null || !lifecycle.active) return this.#inBackground(this.#drop(staged));
    const meta = AppliedState.readMeta(staged.engine) ?? staged.meta;
    const state = createState({ ...staged, meta }, environment, this.#parts.rowCache, group, (error) =>
      this.#parts.applier.engineFailed(staged.engine, error),
    );
    const incoming = { staged, state, offered: false };
    this.#incoming = incoming;
    return this.#inBackground(
      state.machine.open(staged.engine, state.rows).then(
        () => this.#offer(incoming),
        (error: unknown) => {
          if (lifecycle.stopped) return undefined;
          // Another snapshot would be no easier to read.
          if (error instanceof UnsupportedFormatError) lifecycle.fail(error);
          else this.#context.event('error', `cannot open received snapshot: ${asError(error).message}`);
          this.#incoming = null;
          return this.#drop(staged);
        },
      ),
    );
  }

  #offer(incoming: Incoming): void {
    const { core, lifecycle } = this.#context;
    if (!lifecycle.active) return;
    const { index, terms = [] } = incoming.state.rows.written;
    try {
      const committed = { index: core.commit, term: core.termAt(core.commit)! };
      if (index > committed.index) checkContinues(terms, this.#parts.applier.terms, committed);
    } catch (error) {
      lifecycle.markFailed(asError(error));
      return;
    }
    incoming.offered = true;
    this.#stepInstall(incoming.staged);
  }

  #stepInstall({ meta, from, leaderTerm }: Pick<StagedSnapshot, 'meta' | 'from' | 'leaderTerm'>): void {
    this.#parts.step({
      type: MessageType.InstallSnapshot,
      from,
      to: this.#context.id,
      term: leaderTerm,
      snapshot: meta,
    });
  }

  /** Drops the staged snapshot if the core ignored it. */
  discardUnused(): void {
    const incoming = this.#incoming;
    if (incoming === null || !incoming.offered || this.#parts.logWriter.switching) return;
    this.#incoming = null;
    void this.#inBackground(this.#drop(incoming.staged));
  }

  /** Installs the staged snapshot, which `ready` must carry. */
  install(ready: Ready): void {
    const incoming = this.#incoming;
    const meta = ready.snapshot;
    if (meta === null || incoming === null || !incoming.offered || incoming.staged.meta.index !== meta.index) {
      throw new Error('invariant: the core adopts a snapshot that is not staged');
    }
    const { applier, logWriter } = this.#parts;
    // The snapshot covers all queued entries.
    applier.clear();
    const record = { ...meta, engine: incoming.staged.engineName };
    logWriter.writeSwitch(ready, record, () => this.#switchTo(incoming));
  }

  #switchTo({ staged, state }: Incoming): void {
    const { environment, event, changed } = this.#context;
    const { applier, proposals } = this.#parts;
    const old = applier.switchTo(state);
    this.#incoming = null;
    void this.#inBackground(old.rows.close().then(() => environment.engines.remove(old.engineName)));
    proposals.skippedTo(staged.meta.index);
    environment.stats.snapshots.installed++;
    event('info', `restored from a snapshot at index ${staged.meta.index}`);
    changed();
  }

  async #drop({ engine, engineName }: StagedSnapshot): Promise<void> {
    await engine.close();
    await this.#context.environment.engines.remove(engineName);
  }

  /** Tracks local disk work. A failure is fatal for the node. */
  #inBackground(work: Promise<void>): Promise<void> {
    const done = work.catch((error: unknown) => this.#context.lifecycle.fatal(asError(error)));
    this.#background = Promise.all([this.#background, done]);
    return done;
  }

  /** Stops receiving and deletes any partial snapshot. */
  stopReceiving(): Promise<void> {
    return this.#receiver.close();
  }

  /** Resolves when background engine operations have finished. */
  settled(): Promise<unknown> {
    return this.#background;
  }

  /** Closes a staged snapshot that was never installed. Call it after `settled`. */
  close(): Promise<void> | undefined {
    return this.#incoming?.state.rows.close();
  }
}
