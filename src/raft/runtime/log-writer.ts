/**
 * Writes a replica's `Ready` to the log. Only when the write is durable does it send the dependent messages and notify
 * the core (dissertation section 3.8). Those messages are votes and acknowledgements. If a crash could undo them, the
 * replica could vote twice in a term, or lose an entry that the leader has counted towards a commit.
 */
import type { Message, Ready } from '../core/index.ts';
import type { SnapshotRecord } from '../ports.ts';
import { asError } from './context/corruption.ts';
import type { ReplicaContext } from './context/replica-context.ts';
import type { GroupPeers } from './group-peers.ts';
import type { SwitchWriter } from './snapshot/snapshot-installer.ts';

export class LogWriter implements SwitchWriter {
  readonly #context: ReplicaContext;
  readonly #peers: GroupPeers;
  #inFlight = 0;
  /** Set while a snapshot record is being written. Settles once the snapshot is installed. */
  #switching: Promise<void> | null = null;

  constructor(context: ReplicaContext, peers: GroupPeers) {
    this.#context = context;
    this.#peers = peers;
  }

  get inFlight(): boolean {
    return this.#inFlight > 0;
  }

  get switching(): boolean {
    return this.#switching !== null;
  }

  write(ready: Ready): void {
    const { seq, hardState, entries, messagesAfterAppend } = ready;
    const { environment, group, lifecycle } = this.#context;
    this.#inFlight++;
    const durable = environment.log.append({ group, hardState, snapshot: null, entries });
    void environment.disk.track('log', durable);
    // `persisted(seq)` covers all earlier writes too. If a snapshot is still being installed, this write waits for it,
    // or the core would treat the snapshot as applied while the old state is still active.
    const acknowledged = this.#switching === null ? durable : durable.then(() => this.#switching);
    acknowledged.then(
      () => {
        this.#inFlight--;
        this.#persisted(seq, messagesAfterAppend);
      },
      (error: Error) => lifecycle.fatal(error),
    );
  }

  writeSwitch(ready: Ready, snapshot: SnapshotRecord, onDurable: () => void): void {
    const { seq, hardState, entries, messagesAfterAppend } = ready;
    const { environment, group, lifecycle } = this.#context;
    this.#inFlight++;
    const durable = environment.log.append({ group, hardState, snapshot, entries });
    void environment.disk.track('log', durable);
    this.#switching = durable.then(() => {
      this.#inFlight--;
      this.#switching = null;
      if (!lifecycle.active) return;
      onDurable();
      this.#persisted(seq, messagesAfterAppend);
    });
    this.#switching.catch((error: Error) => lifecycle.fatal(error));
  }

  #persisted(seq: number, messagesAfterAppend: readonly Message[]): void {
    const { core, lifecycle, schedule } = this.#context;
    if (!lifecycle.active) return;
    this.#peers.sendAll(messagesAfterAppend);
    try {
      core.persisted(seq);
    } catch (error) {
      lifecycle.markFailed(asError(error));
    }
    schedule();
  }
}
