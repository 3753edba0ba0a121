/**
 * Writes an audit record for each key that a request changes under a prefix of the setting `audit_writes`. The node
 * that received the request does so, because no other node has the caller's identity. See docs/design/access-control.md.
 */

import { asBuffer } from '../../raft/byte-reader.ts';
import type { CopyCommand, SpliceCommand } from '../api/data/keys.ts';
import { entryKey } from '../api/data/log-keys.ts';
import { newIdempotency } from '../api/data/own-idempotency.ts';
import type {
  ApiError,
  AuditedOperation,
  AuditedWrite,
  ClientWrite,
  KvOutcome,
  KvRequest,
  KvService,
  RequestContext,
  TxnOp,
  TxnOutcome,
  TxnRequest,
  Writer,
} from '../api/index.ts';
import type { ShardMapCache } from '../cluster/map/shard-map-cache.ts';

type Execute<Batch> = (...call: [...Parameters<KvService['execute']>, batch?: Batch]) => void;

/** Every other error promises that the request had no effect. */
export const mayHaveApplied = ({ code }: ApiError): boolean => code === 'outcome_unknown' || code === 'internal';

type AuditedCommand = ClientWrite | CopyCommand | SpliceCommand;

/** A splice is only a shorter form of a put, and a copy is requested as one. */
const operationOf = ({ kind }: AuditedCommand): AuditedOperation =>
  kind === 'splice' || kind === 'copy' ? 'put' : kind;

/** The commands of leases and locks are recorded by their services, which alone see the whole request. */
function isClientWrite(op: TxnOp): op is AuditedCommand {
  switch (op.kind) {
    case 'put':
    case 'delete':
    case 'incr':
    case 'touch':
    case 'append':
    case 'copy':
    case 'splice':
      return true;
    case 'get':
    case 'attach':
    case 'acquire':
    case 'withdraw':
    case 'release_key':
      return false;
  }
}

/** Returns the revision of the change, or null if the write has changed nothing. */
function revisionOf(outcome: Exclude<KvOutcome, { kind: 'failed' }>): number | null {
  switch (outcome.kind) {
    case 'stored':
    case 'deleted':
    case 'incremented':
    case 'touched':
    case 'appended':
    case 'granted':
      return outcome.revision;
    case 'found':
    case 'held':
    case 'queued':
    case 'dequeued':
    case 'refused':
    case 'not_a_number':
    case 'missing':
    case 'precondition_failed':
      return null;
  }
}

const startsWith = (key: Buffer, prefix: Buffer): boolean =>
  key.length >= prefix.length && prefix.compare(key, 0, prefix.length) === 0;

/** Limits the writes that a restarted node keeps until its shard map is current. Further ones are judged by the old map. */
const MAX_UNDECIDED_WRITES = 10_000;

interface WriteAuditOptions {
  readonly maps: Pick<ShardMapCache, 'map' | 'epoch' | 'onChange'>;
  /** The highest epoch that a peer has reported, or 0. */
  readonly observedEpoch: () => number;
  readonly randomBytes: (length: number) => Buffer;
}

export class WriteAudit {
  readonly #options: WriteAuditOptions;
  #encoded: { readonly texts: readonly string[] | undefined; readonly prefixes: readonly Buffer[] } = {
    texts: undefined,
    prefixes: [],
  };
  /**
   * A restarted node serves writes with its stored map, but the setting may have changed while it was down. So the writes
   * that the old map does not cover are kept, and checked again with the current map. Null once the node has that map.
   */
  #undecided: { readonly caller: Writer; readonly write: AuditedWrite }[] | null = [];

  constructor(options: WriteAuditOptions) {
    this.#options = options;
    options.maps.onChange(() => this.#isCatchingUp());
  }

  /** False if no key is audited. */
  get isOn(): boolean {
    return this.#isCatchingUp() || this.#prefixes.length > 0;
  }

  /** True until the node first has the newest map that its peers report. Then records the undecided writes. */
  #isCatchingUp(): boolean {
    const undecided = this.#undecided;
    if (undecided === null) return false;
    const { maps, observedEpoch } = this.#options;
    if (observedEpoch() === 0 || observedEpoch() > maps.epoch) return true;
    this.#undecided = null;
    for (const { caller, write } of undecided) if (this.#isAudited(write)) caller.auditWrite(write);
    return false;
  }

  get #prefixes(): readonly Buffer[] {
    const texts = this.#options.maps.map?.auditedPrefixes;
    if (texts !== this.#encoded.texts)
      this.#encoded = { texts, prefixes: texts?.map((text) => Buffer.from(text)) ?? [] };
    return this.#encoded.prefixes;
  }

  #covers(key: Buffer): boolean {
    return this.#prefixes.some((prefix) => startsWith(key, prefix));
  }

  /** True if a write to the key gets a record, now or once this node has the current map. */
  mayRecord(key: Buffer): boolean {
    const { maps, observedEpoch } = this.#options;
    return this.#covers(key) || (this.#undecided !== null && observedEpoch() > maps.epoch);
  }

  /** True if some entry of the log may be audited. A prefix can select the entries without the counter. */
  #mayCoverEntries(log: Buffer): boolean {
    const common = entryKey(log, 0n).subarray(0, log.length + 1);
    return this.#covers(common) || this.#prefixes.some((prefix) => startsWith(prefix, common));
  }

  #isAudited({ operation, key, revision }: AuditedWrite): boolean {
    // An append with an unknown outcome has no position, so its record names the log instead of the entry.
    return operation === 'append' && revision === null ? this.#mayCoverEntries(key) : this.#covers(key);
  }

  /** @param revision null if the outcome is unknown */
  record({ caller }: RequestContext, operation: AuditedOperation, key: Buffer, revision: number | null): void {
    if (caller === undefined) return;
    const write = { operation, key, revision };
    if (this.#isAudited(write)) return caller.auditWrite(write);
    const { maps, observedEpoch } = this.#options;
    if (this.#undecided === null || observedEpoch() <= maps.epoch) return;
    // The key is copied because it may be a part of a large buffer.
    if (this.#undecided.length < MAX_UNDECIDED_WRITES)
      this.#undecided.push({ caller, write: { ...write, key: Buffer.from(key) } });
  }

  /** Records the write unless it has certainly changed nothing. */
  recordOutcome(context: RequestContext, operation: AuditedOperation, key: Buffer, outcome: KvOutcome): void {
    if (outcome.kind === 'failed') {
      if (mayHaveApplied(outcome.error)) this.record(context, operation, key, null);
      return;
    }
    const revision = revisionOf(outcome);
    if (revision === null) return;
    this.record(context, operation, outcome.kind === 'appended' ? entryKey(key, outcome.position) : key, revision);
  }

  /** Adds auditing to the function that runs single requests and the operations of batches. */
  wrapExecute<Batch>(execute: Execute<Batch>): Execute<Batch> {
    return (request, context, done, batch) => {
      if (!this.isOn || !isClientWrite(request)) return execute(request, context, done, batch);
      const recordAndFinish = (outcome: KvOutcome): void => {
        this.recordOutcome(context, operationOf(request), request.key, outcome);
        done(outcome);
      };
      execute(this.#withExactOutcome(request, context), context, recordAndFinish, batch);
    };
  }

  /**
   * The router repeats a repeatable deletion whose response was lost. The second attempt finds no key, so the deletion
   * would get no record. With an idempotency key, it gets the result of the first attempt instead.
   */
  #withExactOutcome(write: KvRequest & AuditedCommand, { isRepeatable }: RequestContext): KvRequest {
    if (!isRepeatable || write.idempotency !== null || !this.#covers(write.key)) return write;
    return { ...write, idempotency: newIdempotency(this.#options.randomBytes) };
  }

  /** Adds auditing to the function that runs transactions. */
  wrapTransact(transact: KvService['transact']): KvService['transact'] {
    return (txn, context) => {
      if (!this.isOn) return transact(txn, context);
      return transact(txn, context).then((outcome) => {
        this.#recordTransaction(context, txn, outcome);
        return outcome;
      });
    };
  }

  #recordTransaction(context: RequestContext, { success, failure }: TxnRequest, outcome: TxnOutcome): void {
    // If the outcome is unknown, either branch may have run.
    const ops = outcome.kind === 'failed' ? [...success, ...failure] : outcome.succeeded ? success : failure;
    for (const [i, op] of ops.entries()) {
      if (!isClientWrite(op)) continue;
      this.recordOutcome(
        context,
        operationOf(op),
        asBuffer(op.key),
        outcome.kind === 'failed' ? outcome : outcome.results[i]!,
      );
    }
  }
}
