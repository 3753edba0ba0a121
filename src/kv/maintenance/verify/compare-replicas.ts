/**
 * Pure functions that compare what a shard's replicas report for the same checkpoint. If a majority agrees, a
 * difference names the other replicas; otherwise it names all of them.
 */
import { type SlotRanges, type SlotTotals, slotsOf } from '../../../shardctrl/index.ts';
import type { VerifyDifference } from '../../api/index.ts';
import type { CheckpointReport, Finding, ListedRecord, RecordListing } from '../../storage/store/index.ts';
import { difference, formatNodeList } from './difference.ts';

export interface NodeValue<T> {
  readonly node: string;
  readonly value: T;
}

export type NodeReport = NodeValue<CheckpointReport>;

const SLOTS_IN_BLOCK = 256;

interface Disagreement {
  /** Groups of nodes with equal values, largest first. */
  readonly groups: readonly (readonly string[])[];
  readonly outliers: readonly string[];
}

/** Returns null if all values have the same text. */
export function findDisagreement<T>(all: readonly NodeValue<T>[], textOf: (value: T) => string): Disagreement | null {
  const byText = new Map<string, string[]>();
  for (const { node, value } of all) byText.getOrInsert(textOf(value), []).push(node);
  if (byText.size < 2) return null;
  const groups = [...byText.values()].sort((a, b) => b.length - a.length);
  const hasMajority = groups[0]!.length * 2 > all.length;
  return { groups, outliers: (hasMajority ? groups.slice(1) : groups).flat().sort() };
}

/** `n3 differs from n1 and n2`. */
const describeDisagreement = ({ groups, outliers }: Disagreement): string =>
  outliers.length < groups.flat().length
    ? `${formatNodeList(outliers)} ${outliers.length === 1 ? 'differs' : 'differ'} from ${formatNodeList(groups[0]!)}`
    : `${groups.map(formatNodeList).join(' against ')}, and no majority agrees`;

/** Returns the inconsistencies that a replica found in its own data. */
export function findingsOf({ node, value }: NodeReport): VerifyDifference[] {
  const found = value.findings.map((finding: Finding) => difference({ ...finding, nodes: [node] }));
  const more = value.findingCount - value.findings.length;
  return more === 0 ? found : [...found, difference({ kind: 'more', nodes: [node], detail: `and ${more} more` })];
}

interface ReportComparison {
  readonly differences: readonly VerifyDifference[];
  /** Blocks of slots that differ and must be compared slot by slot. */
  readonly blocks: readonly number[];
}

const sumsText = ({ keys, bytes, digest, idempotencyRecords }: SlotTotals): string =>
  `${keys}/${bytes}/${idempotencyRecords}/${digest}`;

/** All reports must be for the same log index. */
export function compareReports(all: readonly NodeReport[]): ReportComparison {
  const differences: VerifyDifference[] = [];
  const hashes = findDisagreement(all, (report) => report.stateHash);
  if (hashes !== null) {
    differences.push(
      difference({
        kind: 'replicas',
        nodes: hashes.outliers,
        detail: `in-memory state: ${describeDisagreement(hashes)}`,
      }),
    );
  }
  const scanned = all.filter(({ value }) => value.blocks !== null);
  const count = scanned[0]?.value.blocks?.length ?? 0;
  const blocks = Array.from({ length: count }, (_, block) => block).filter(
    (block) => findDisagreement(scanned, ({ blocks: sums }) => sumsText(sums![block]!)) !== null,
  );
  return { differences, blocks };
}

/** Returns the nodes whose reports are equal and free of findings, if they are a majority of `members`; else null. */
export function agreeingMajority(all: readonly NodeReport[], members: number): readonly string[] | null {
  const intact = all.filter(({ value }) => value.findingCount === 0);
  const split = findDisagreement(intact, ({ stateHash, blocks }) => `${stateHash} ${blocks?.map(sumsText)}`);
  const largest = split?.groups[0] ?? intact.map(({ node }) => node);
  return 2 * largest.length > members ? largest : null;
}

/** Compares one block. Slots on which the replicas split into the same groups are reported as one difference. */
export function compareSlots(
  block: number,
  all: readonly NodeValue<readonly SlotTotals[]>[],
): { readonly differences: readonly VerifyDifference[]; readonly slots: SlotRanges } {
  const found = new Map<
    string,
    { readonly disagreement: Disagreement; readonly slots: number[]; readonly detail: string }
  >();
  for (let i = 0; i < SLOTS_IN_BLOCK; i++) {
    const disagreement = findDisagreement(all, (sums) => sumsText(sums[i]!));
    if (disagreement === null) continue;
    const text = JSON.stringify(disagreement.groups);
    const slot = block * SLOTS_IN_BLOCK + i;
    const known = found.get(text);
    if (known !== undefined) known.slots.push(slot);
    else found.set(text, { disagreement, slots: [slot], detail: slotDetail(slot, all, i) });
  }
  const differences = [...found.values()].map(({ disagreement, slots, detail }) =>
    difference({
      kind: 'replicas',
      nodes: disagreement.outliers,
      slots: slotsOf(slots),
      detail: `${describeDisagreement(disagreement)}: ${detail}`,
    }),
  );
  return { differences, slots: slotsOf([...found.values()].flatMap(({ slots }) => slots)) };
}

function slotDetail(slot: number, all: readonly NodeValue<readonly SlotTotals[]>[], i: number): string {
  const descriptions = all.map(({ node, value: sums }) => {
    const { keys, bytes, idempotencyRecords, digest } = sums[i]!;
    const more = idempotencyRecords === 0 ? '' : ` and ${idempotencyRecords} idempotency records`;
    return `${node} has ${keys} keys${more}, ${bytes} bytes, digest ${digest.slice(0, 8)}`;
  });
  return `in slot ${slot} ${descriptions.join('; ')}`;
}

const recordId = ({ key, token }: ListedRecord): string => `${Buffer.from(key).toString('latin1')} ${token}`;

/** The last key covered by every listing, or null if none is truncated. */
function commonEndKey(all: readonly NodeValue<RecordListing>[]): Buffer | null {
  let endKey: Buffer | null = null;
  for (const { value } of all) {
    if (value.complete) continue;
    const last = value.records.filter(({ token }) => token === '').at(-1);
    const key = Buffer.from(last?.key ?? []);
    if (endKey === null || Buffer.compare(key, endKey) < 0) endKey = key;
  }
  return endKey;
}

/** Reports records that differ, are missing or are corrupt, within the key range that all listings cover. */
export function compareListings(all: readonly NodeValue<RecordListing>[]): readonly VerifyDifference[] {
  const endKey = commonEndKey(all);
  const within = ({ key, token }: ListedRecord): boolean =>
    endKey === null || (token === '' && Buffer.compare(Buffer.from(key), endKey) <= 0);
  const byName = new Map<string, ListedRecord>();
  const recordsByNode = all.map(({ node, value }) => {
    const records = new Map(value.records.filter(within).map((record) => [recordId(record), record] as const));
    for (const [name, record] of records) byName.set(name, record);
    return { node, value: records };
  });
  return [...byName].flatMap(([name, record]) => {
    const versions = recordsByNode.map(({ node, value: records }) => ({ node, value: records.get(name) }));
    const disagreement = findDisagreement(versions, recordText);
    return disagreement === null && versions.every(({ value: one }) => one?.state === 'present')
      ? []
      : [recordDifference(record, versions, disagreement)];
  });
}

const recordText = (record: ListedRecord | undefined): string =>
  record === undefined ? 'none' : `${record.state} ${record.digest}`;

function recordDifference(
  { slot, key, token }: ListedRecord,
  all: readonly NodeValue<ListedRecord | undefined>[],
  disagreement: Disagreement | null,
): VerifyDifference {
  const descriptions = all.map(({ node, value: record }) => `${node} ${describeRecord(record)}`);
  const prefix = token === '' ? '' : `idempotency record ${token}: `;
  const slots: SlotRanges = [[slot, slot]];
  const nodes = disagreement?.outliers ?? all.map(({ node }) => node);
  return difference({ kind: 'record', nodes, slots, key, detail: `${prefix}${descriptions.join('; ')}` });
}

function describeRecord(record: ListedRecord | undefined): string {
  if (record === undefined) return 'has none';
  const revision = record.revision === 0 ? 'one' : `revision ${record.revision}`;
  switch (record.state) {
    case 'present':
      return `has ${revision}`;
    case 'rotten':
      return 'has a corrupt record';
    case 'unlisted':
      return `has ${revision}, but no index entry`;
    case 'missing':
      return 'has an index entry, but no record';
  }
}
