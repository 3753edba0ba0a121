/** Lets a branch of a transaction increment a key repeatedly, although the shards write each key only once. */
import {
  combineIncrements,
  findFailure,
  type Increment,
  notANumberAt,
  operationOfNotANumber,
} from '../../../api/data/counter.ts';
import type { IncrCommand, TxnOp } from '../../../api/data/keys.ts';
import type { ApiError, KvOutcome, TxnOutcome, TxnRequest } from '../../../api/index.ts';
import type { BranchName } from '../../../api/result.ts';

/** Stands for increments that cannot be combined. It fails if its branch runs, and the error shows the counter's value. */
const OUT_OF_RANGE: Increment = { by: 0n, min: 1n, max: 0n };

class CombinedBranch {
  /** The operations for the shards. */
  readonly ops: readonly TxnOp[];
  readonly #name: BranchName;
  readonly #requested: readonly TxnOp[];
  /** For each of `ops`, the positions of the requested operations that it stands for. */
  readonly #sources: number[][] = [];

  constructor(name: BranchName, requested: readonly TxnOp[]) {
    this.#name = name;
    this.#requested = requested;
    const counters = new Map<string, number[]>();
    for (const [i, { kind, key }] of requested.entries()) {
      const positions = kind === 'incr' ? counters.getOrInsert(Buffer.from(key).toString('latin1'), []) : [];
      if (positions.push(i) === 1) this.#sources.push(positions);
    }
    this.ops = this.#sources.map((positions) => {
      if (positions.length === 1) return requested[positions[0]!]!;
      const increments = this.#incrementsAt(positions);
      // Only the first increment can create the key, so only its expiry counts.
      return { ...increments[0]!, ...(combineIncrements(increments) ?? OUT_OF_RANGE) };
    });
  }

  #incrementsAt(positions: readonly number[]): IncrCommand[] {
    return positions.map((position) => this.#requested[position] as IncrCommand);
  }

  /** Converts the results of `ops` to those of the requested operations. */
  results(combined: readonly KvOutcome[]): KvOutcome[] {
    const results = new Array<KvOutcome>(this.#requested.length);
    for (const [i, result] of combined.entries()) {
      let laterBy = 0n;
      for (const position of this.#sources[i]!.toReversed()) {
        const op = this.#requested[position]!;
        results[position] =
          result.kind === 'incremented' ? { ...result, value: String(BigInt(result.value) - laterBy) } : result;
        if (op.kind === 'incr') laterBy += op.by;
      }
    }
    return results;
  }

  /** Converts the error of one of `ops` to that of the requested operation that has caused it. */
  error(error: ApiError, index: number): ApiError {
    const positions = this.#sources[index]!;
    if (error.code === 'not_a_number') return this.#notANumber(positions[0]!);
    if (positions.length === 1) return error;
    const { key, by } = this.ops[index] as IncrCommand;
    const failure = findFailure(key, this.#incrementsAt(positions), by, error.detail);
    if (failure.excess === null) return this.#notANumber(positions[failure.index]!);
    return { ...error, detail: `${failure.excess}; nothing was applied` };
  }

  #notANumber(index: number): ApiError {
    return { code: 'not_a_number', detail: `${notANumberAt({ branch: this.#name, index })}; nothing was applied` };
  }
}

type Transact = (txn: TxnRequest) => Promise<TxnOutcome>;

const isCounting = ({ kind }: TxnOp): boolean => kind === 'incr' || kind === 'append';

/** Runs a transaction with one increment for each counter of a branch, and returns the outcome of the requested form. */
export const withCombinedIncrements = (txn: TxnRequest, transact: Transact): Promise<TxnOutcome> =>
  txn.success.some(isCounting) || txn.failure.some(isCounting) ? combine(txn, transact) : transact(txn);

async function combine(txn: TxnRequest, transact: Transact): Promise<TxnOutcome> {
  const success = new CombinedBranch('success', txn.success);
  const failure = new CombinedBranch('failure', txn.failure);
  const outcome = await transact({ ...txn, success: success.ops, failure: failure.ops });
  if (outcome.kind === 'transacted')
    return { ...outcome, results: (outcome.succeeded ? success : failure).results(outcome.results) };
  const operation = outcome.error.operation ?? operationOfNotANumber(outcome.error.detail);
  if (operation === undefined) return outcome;
  return { kind: 'failed', error: { success, failure }[operation.branch].error(outcome.error, operation.index) };
}
