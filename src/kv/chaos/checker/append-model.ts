/**
 * Models of an append-only list and a counter, which clients build on conditional writes. One operation is a whole
 * read-modify-write cycle; a cycle abandoned after a failed precondition is recorded as failed.
 */
import { z } from 'zod';
import type { Operation, Outcome } from './history.ts';
import { mergeRetries } from './idempotent-retries.ts';
import { INVALID_STEP, type Model, type Prepared, type Step, type Task } from './model.ts';

/** A list, interned as a trie node so that equal lists are identical objects. */
export interface ListNode {
  readonly id: number;
  readonly parent: ListNode | null;
  readonly element: string;
  readonly length: number;
}

/**
 * Creates a list model. `split` parses a stored value (by default a JSON array of strings) and returns null if it is
 * malformed. Reading a malformed value is a violation.
 */
export function appendModel(split: SplitList = parseList): Model<ListNode> {
  const lists = new ListTrie(split);
  return {
    name: 'list of appends',
    init: () => lists.root,
    step: (state, op) => appendStep(lists, state, op),
    fingerprint: ({ id }) => String(id),
    describe: (state) => `the list ${JSON.stringify(elementsOf(state))}`,
    prepare: (operations) => prepareAppends(lists, operations),
  };
}

const jsonList = z.array(z.string());

type SplitList = (value: string) => readonly string[] | null;

/** Parses a JSON array of strings. Returns null for anything else. */
export function parseList(value: string): readonly string[] | null {
  try {
    return jsonList.safeParse(JSON.parse(value)).data ?? null;
  } catch {
    return null;
  }
}

class ListTrie {
  readonly root: ListNode = { id: 0, parent: null, element: '', length: 0 };
  readonly #children = new Map<string, ListNode>();
  readonly #byValue = new Map<string, ListNode>();
  readonly #split: SplitList;

  constructor(split: SplitList) {
    this.#split = split;
  }

  append(list: ListNode, element: string): ListNode {
    const place = `${list.id} ${element}`;
    const known = this.#children.get(place);
    if (known !== undefined) return known;
    const node = { id: this.#children.size + 1, parent: list, element, length: list.length + 1 };
    this.#children.set(place, node);
    return node;
  }

  of(value: string): ListNode {
    const known = this.#byValue.get(value);
    if (known !== undefined) return known;
    const elements = this.#split(value);
    // A malformed value gets a separate root, which no append can reach.
    const node = elements?.reduce((list, element) => this.append(list, element), this.root) ?? { ...this.root };
    this.#byValue.set(value, node);
    return node;
  }

  /** Returns the list that an outcome reports, or null. */
  seen(outcome: Outcome): ListNode | null {
    if (outcome.kind === 'missing') return this.root;
    if (outcome.kind === 'found') return this.of(outcome.value);
    return outcome.kind === 'stored' && outcome.value !== undefined ? this.of(outcome.value) : null;
  }
}

function elementsOf(list: ListNode): string[] {
  const elements: string[] = [];
  for (let node = list; node.parent !== null; node = node.parent) elements.push(node.element);
  return elements.reverse();
}

function appendStep(lists: ListTrie, state: ListNode, op: Operation): Step<ListNode> {
  if (op.kind !== 'append' && op.kind !== 'get') throw new Error(`invariant: ${op.kind} is not a list operation`);
  const next = op.kind === 'append' ? lists.append(state, op.value!) : state;
  const seen = lists.seen(op.outcome);
  return seen === null || seen === next ? { ok: true, state: next } : INVALID_STEP;
}

function prepareAppends(lists: ListTrie, operations: readonly Operation[]): Prepared<ListNode> {
  const joined = mergeRetries(operations);
  if (!joined.ok) return joined;
  const appends = joined.operations.filter(({ kind }) => kind === 'append');
  const unique = new Set(appends.map(({ value }) => value)).size === appends.length;
  const { longest, firstSeen } = observations(lists, joined.operations);
  const places = new Map(elementsOf(longest).map((element, index) => [element, index]));
  const tasks = joined.operations.flatMap((operation): Task[] => {
    const op = resolveOpen(operation, firstSeen, unique);
    return op === null ? [] : [{ op, rank: unique ? rankOf(lists, op, places) : null, needs: null }];
  });
  return { ok: true, init: lists.root, tasks };
}

/** Finds the longest observed list and the earliest return time at which each element was observed. */
function observations(
  lists: ListTrie,
  operations: readonly Operation[],
): { longest: ListNode; firstSeen: Map<string, number> } {
  const marked = new Set<ListNode>();
  const firstSeen = new Map<string, number>();
  let longest = lists.root;
  const byReturn = operations.filter((op) => op.return !== null).sort((a, b) => a.return! - b.return!);
  for (const { outcome, return: end } of byReturn) {
    const seen = lists.seen(outcome);
    if (seen === null) continue;
    if (seen.length > longest.length) longest = seen;
    // The ancestors of a marked node are already marked.
    for (let node = seen; node.parent !== null && !marked.has(node); node = node.parent) {
      marked.add(node);
      if (!firstSeen.has(node.element)) firstSeen.set(node.element, end!);
    }
  }
  return { longest, firstSeen };
}

/** Completes an open append whose element was observed. Returns null for an open operation that can be dropped. */
function resolveOpen(operation: Operation, firstSeen: ReadonlyMap<string, number>, unique: boolean): Operation | null {
  if (operation.return !== null) return operation;
  const seen = operation.kind === 'append' ? firstSeen.get(operation.value!) : undefined;
  if (seen === undefined) return null;
  // An element observed before its append was called is left for the search to report.
  return unique && seen >= operation.call ? { ...operation, return: seen, outcome: { kind: 'stored' } } : operation;
}

const LAST = Number.MAX_SAFE_INTEGER;

/** Ranks appends by position in the longest list and reads by length. Unobserved appends come last. */
function rankOf(
  lists: ListTrie,
  { kind, value, outcome, return: end }: Operation,
  places: ReadonlyMap<string, number>,
) {
  if (end === null) return null;
  if (kind === 'get') {
    const seen = lists.seen(outcome) ?? lists.root;
    // A malformed value has no rank.
    return seen.parent === null && seen !== lists.root ? null : 2 * seen.length;
  }
  const place = places.get(value!);
  return place === undefined ? LAST : 2 * place + 1;
}

/** An integer counter. A missing key counts as 0; reading a non-integer is a violation. */
export const counterModel: Model<number> = {
  name: 'counter',
  init: () => 0,
  step: (state, op) => {
    if (op.kind !== 'add' && op.kind !== 'get') throw new Error(`invariant: ${op.kind} is not a counter operation`);
    const next = op.kind === 'add' ? state + parseOperand(op.value!) : state;
    const seen = sumSeen(op.outcome);
    return seen === null || seen === next ? { ok: true, state: next } : INVALID_STEP;
  },
  fingerprint: String,
  reached: (sum) => 2 * sum - 1,
  describe: (sum) => `the sum ${sum}`,
  prepare: (operations) => {
    const joined = mergeRetries(operations);
    if (!joined.ok) return joined;
    const grows = joined.operations.every(({ kind, value }) => kind !== 'add' || parseOperand(value!) > 0);
    const tasks = joined.operations
      .filter(({ kind, return: end }) => kind === 'add' || end !== null)
      .map((op): Task => ({ op, rank: grows ? sumRank(op) : null, needs: null }));
    return { ok: true, init: 0, tasks };
  },
};

function sumRank({ kind, outcome }: Operation): number | null {
  const seen = sumSeen(outcome);
  if (seen === null || Number.isNaN(seen)) return null;
  return kind === 'get' ? 2 * seen : 2 * seen - 1;
}

function sumSeen(outcome: Outcome): number | null {
  if (outcome.kind === 'missing') return 0;
  if (outcome.kind === 'found') return parseInteger(outcome.value);
  return outcome.kind === 'stored' && outcome.value !== undefined ? parseInteger(outcome.value) : null;
}

/** Parses an integer. Returns NaN for anything else. */
export function parseInteger(value: string): number {
  const number = Number(value);
  return Number.isSafeInteger(number) && value.trim() !== '' ? number : Number.NaN;
}

/** Parses the operand of `add`. A bad operand is a bug in the test, so it throws. */
function parseOperand(text: string): number {
  const number = parseInteger(text);
  if (Number.isNaN(number)) throw new Error(`invariant: ${text} is not an integer`);
  return number;
}
