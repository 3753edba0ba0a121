/** Combines the evaluations of a transaction's parts into its result. */
import type { GroupId } from '../../../../raft/index.ts';
import {
  intersectSlots,
  LEVEL_6,
  type LogPosition,
  NEWEST_LEVEL,
  shardName,
  subtractSlots,
} from '../../../../shardctrl/index.ts';
import { notANumberAt } from '../../../api/data/counter.ts';
import { exceededLimit } from '../../../api/data/growth-limits.ts';
import type { RangeCompare, TxnOp, TxnRequest } from '../../../api/data/keys.ts';
import { isRefusal } from '../../../api/data/op-traits.ts';
import { rangeHolds } from '../../../api/data/range-tally.ts';
import { MAX_TXN_RESULT_BYTES, txnRecordedBytesMax } from '../../../api/limits/cluster-limits.ts';
import type { BranchName } from '../../../api/result.ts';
import { slotsOfRange } from '../format/lock-ranges.ts';
import type { Committed, Evaluation, Invalid, StepResult, Vote } from '../format/txn-types.ts';

/** A part with its evaluation. Results are matched by identity, so it must hold the transaction's own operations. */
interface EvaluatedPart {
  readonly shard: GroupId;
  readonly part: TxnRequest;
  readonly vote: Evaluation;
}

/** The size of a result. The remaining fields are small, and their number is bounded. */
const resultBytes = (result: StepResult): number =>
  result.kind === 'found'
    ? (result.omittedBytes ?? Buffer.byteLength(result.base64, 'base64')) + result.contentType.length
    : 0;

export const resultsBytes = (results: readonly StepResult[] | null): number =>
  results?.reduce((sum, result) => sum + resultBytes(result), 0) ?? 0;

/** The size that counts towards the limits on the values that a transaction reads. Below level 6, content types do too. */
export const limitedBytes = (result: StepResult, level: number): number =>
  resultBytes(result) - (result.kind === 'found' && level >= LEVEL_6 ? result.contentType.length : 0);

/**
 * Returns the revision that all writes of the transaction share. Each vote carries its shard's counter, and the keys
 * cannot change while they are locked, so one more than the highest counter increases the revision of every key.
 */
export const commitRevision = (parts: readonly EvaluatedPart[]): number =>
  parts.reduce((highest, { vote }) => Math.max(highest, vote.revision), 0) + 1;

/** Returns the votes of the shards that have tallied the range, each with its tally. */
const votesOn = (range: RangeCompare, parts: readonly EvaluatedPart[]) =>
  parts.flatMap(({ part, vote }) => {
    const at = part.ranges?.indexOf(range) ?? -1;
    return at < 0 ? [] : { slots: vote.ranges!.slots, tally: vote.ranges!.tallies[at]! };
  });

/**
 * Returns a slot of a range that the votes do not cover exactly once, or null. Such a slot has moved while the shards
 * were read, and the sum of the tallies may lack its keys or have them twice.
 */
export function miscountedSlot({ ranges = [] }: TxnRequest, parts: readonly EvaluatedPart[]): number | null {
  for (const range of ranges) {
    const wanted = slotsOfRange(range);
    let missing = wanted;
    for (const { slots } of votesOn(range, parts)) {
      const [twice] = subtractSlots(intersectSlots(slots, wanted), missing);
      if (twice !== undefined) return twice[0];
      missing = subtractSlots(missing, slots);
    }
    if (missing.length > 0) return missing[0]![0];
  }
  return null;
}

/** True if all comparisons hold. The caller must have checked `miscountedSlot`. */
export const allHold = ({ ranges }: TxnRequest, parts: readonly EvaluatedPart[]): boolean =>
  parts.every(({ vote }) => vote.holds) &&
  (ranges?.every((range) => rangeHolds(range, talliesOf(range, parts))) ?? true);

const talliesOf = (range: RangeCompare, parts: readonly EvaluatedPart[]) =>
  votesOn(range, parts).map(({ tally }) => tally);

/**
 * Chooses the branch and puts its results in request order. Returns `Invalid` if the branch must not be applied.
 * @param level the shard's feature level. Required while an entry is applied, when all replicas must agree.
 * @param needsResults false if nobody reads or stores the results. They are then left out.
 */
export function conclude(
  txn: TxnRequest,
  parts: readonly EvaluatedPart[],
  positions: readonly LogPosition[],
  revision = commitRevision(parts),
  level = NEWEST_LEVEL,
  needsResults = true,
): Committed | Invalid {
  const succeeded = allHold(txn, parts);
  const branch = succeeded ? 'success' : 'failure';
  const gets = txn[branch].reduce((count, { kind }) => count + Number(kind === 'get'), 0);
  const maxBytes = txn.idempotency === null ? MAX_TXN_RESULT_BYTES : txnRecordedBytesMax(gets);
  let bytes = 0;
  let isLimited = false;
  for (const { part, vote } of parts) {
    const steps = vote[branch];
    if (steps === null) return tooLarge(branch, maxBytes);
    if (steps.length !== part[branch].length) throw new Error('invariant: a vote does not match its part');
    for (const step of steps) {
      bytes += limitedBytes(step, level);
      isLimited ||= step.grownBytes !== undefined;
    }
  }
  const isRefused = parts.some(({ vote }) => vote[branch]!.some(isRefusal));
  const next = parts.map(() => 0);
  const results = (needsResults || isRefused ? txn[branch] : []).map((op) => {
    const at = parts.findIndex(({ part }, i) => part[branch][next[i]!] === op);
    return located(parts[at]!.vote[branch]![next[at]!++]!, revision, shardName(parts[at]!.shard));
  });
  if (isRefused) return refusalIn(results, branch);
  const excess = isLimited ? exceededLimit(growthIn(parts, branch)) : null;
  if (excess !== null) return { ...excess, ...invalid(excess.code, excess.detail) };
  return bytes > maxBytes ? tooLarge(branch, maxBytes) : { kind: 'committed', succeeded, results, positions };
}

/** Returns the writes that have limits, on all shards. A deletion on one shard thus makes room for a put on another. */
const growthIn = (parts: readonly EvaluatedPart[], branch: BranchName): [TxnOp, number][] =>
  parts.flatMap(({ part, vote }) =>
    vote[branch]!.flatMap(({ grownBytes }, i): [TxnOp, number][] =>
      grownBytes === undefined ? [] : [[part[branch][i]!, grownBytes]],
    ),
  );

/** Returns the error of a branch that has an invalid write. A `refused` result takes precedence over others. */
function refusalIn(results: readonly StepResult[], branch: BranchName): Invalid {
  const refusals = results.filter(isRefusal);
  const refusal = refusals.find(({ kind }) => kind === 'refused') ?? refusals[0]!;
  const operation = { branch, index: results.indexOf(refusal) };
  if (refusal.kind === 'not_a_number') return invalid(refusal.kind, notANumberAt(operation));
  const { code, detail } = refusal.error;
  return { ...invalid(code, detail), ...(code === 'out_of_range' && { operation }) };
}

/** Returns what a session must have seen of the shards that have voted: the highest position of each shard. */
export function positionsOf(
  votes: readonly ({ readonly shard: GroupId } & Pick<Vote, 'index' | 'handoff'>)[],
): LogPosition[] {
  const positions = votes.flatMap(({ shard, index, handoff }): LogPosition[] => [[shard, index], ...handoff]);
  return [...new Map(positions.sort(([, a], [, b]) => a - b))];
}

/** Adds what only the whole transaction determines. Results are stored as JSON, so the order of the fields must stay. */
function located(step: StepResult, revision: number, shard: string): Committed['results'][number] {
  // By far the most frequent result, and a spread takes many times as long.
  if (step.kind === 'stored') return { kind: 'stored', created: step.created, revision, version: step.version, shard };
  if (step.grownBytes !== undefined) {
    const { grownBytes: _, ...result } = step;
    return located(result, revision, shard);
  }
  const isWritten = step.kind !== 'found' && step.kind !== 'precondition_failed' && 'revision' in step;
  return isWritten ? { ...step, revision, shard } : { ...step, shard };
}

function tooLarge(branch: string, maxBytes: number): Invalid {
  const cause = maxBytes < MAX_TXN_RESULT_BYTES ? ', the limit with an Idempotency-Key' : '';
  return invalid('value_too_large', `${branch}: the values read exceed ${maxBytes} bytes${cause}`);
}

export const invalid = (code: Invalid['code'], detail: string): Invalid => ({
  kind: 'txn_invalid',
  code,
  detail: `${detail}; nothing was applied`,
});
