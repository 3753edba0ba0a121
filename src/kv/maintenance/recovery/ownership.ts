/** Gives every slot exactly one owner, although the surviving logs may end at different steps of its moves. */
import type { GroupId } from '../../../raft/index.ts';
import {
  ALL_SLOTS,
  formatSlots,
  intersectSlots,
  MoveOutcome,
  NO_SLOTS,
  type ShardMap,
  type SlotRanges,
  SlotState,
  shardName,
  subtractSlots,
  unionSlots,
} from '../../../shardctrl/index.ts';
import type { RecoveryView } from '../../api/index.ts';
import type { SlotCopy } from '../../storage/store/index.ts';
import type { ShardContents } from './recovery-methods.ts';
import type { SurveyedGroup } from './survey.ts';

export type Shard = SurveyedGroup & ShardContents;

export interface Ownership {
  /** Has an entry for every shard. */
  readonly slots: ReadonlyMap<GroupId, SlotRanges>;
  readonly findings: RecoveryView['slots'];
}

interface Candidate extends SlotCopy {
  readonly shard: GroupId;
  readonly isIntact: boolean;
}

const isServed = ({ state }: SlotCopy): boolean => state === SlotState.Own || state === SlotState.Exporting;
const isComplete = (copy: SlotCopy): boolean => isServed(copy) || copy.state === SlotState.Frozen;

/**
 * In order of importance; higher wins. Each depends only on the copy itself, so a recovery that is repeated after some
 * shards were reassigned chooses the same owners.
 */
const CRITERIA: readonly ((copy: Candidate) => number | boolean)[] = [
  (copy) => copy.isIntact && isServed(copy),
  isComplete,
  (copy) => copy.move,
  // If the source undid the move, an install in the destination's log was never committed.
  (copy) => copy.outcome === MoveOutcome.Undone,
  (copy) => copy.outcome === MoveOutcome.Installed,
  (copy) => copy.keys,
];

const bestFirst = (a: Candidate, b: Candidate): number =>
  CRITERIA.reduce((order, score) => order || Number(score(b)) - Number(score(a)), 0);

export function assignSlots(shards: readonly Shard[], map: ShardMap | null): Ownership {
  const candidates = shards
    .flatMap(({ group, state, copies }) =>
      copies.map((copy) => ({ ...copy, shard: group, isIntact: state === 'intact' })),
    )
    .sort(bestFirst);
  const mapped = new Map(map?.shards.map(({ id, slots }) => [id, slots]));
  const slots = new Map(shards.map(({ group }) => [group, NO_SLOTS]));
  const findings: RecoveryView['slots'][number][] = [];
  let unowned = ALL_SLOTS;
  const assign = (shard: GroupId, wanted: SlotRanges, data: (typeof findings)[number]['data'], expected = NO_SLOTS) => {
    const won = intersectSlots(wanted, unowned);
    unowned = subtractSlots(unowned, won);
    slots.set(shard, unionSlots(slots.get(shard)!, won));
    const notable = subtractSlots(won, expected);
    if (notable.length > 0) findings.push({ slots: formatSlots(notable), owner: shardName(shard), data });
  };
  for (const copy of candidates) {
    const expected = map === null ? ALL_SLOTS : mapped.get(copy.shard);
    assign(
      copy.shard,
      copy.slots,
      isComplete(copy) ? 'complete' : 'partial',
      copy.state === SlotState.Own ? expected : NO_SLOTS,
    );
  }
  for (const { group } of shards) assign(group, mapped.get(group) ?? NO_SLOTS, 'none');
  assign(shards[0]!.group, unowned, 'none');
  return { slots, findings };
}
