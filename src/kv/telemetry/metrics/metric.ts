/**
 * Declares metrics. A metric holds no state: it reads the numbers that a component keeps when `/metrics` is scraped, so
 * a series disappears with its shard or peer. List each metric in docs/operators/monitoring.md.
 */
import type { DurationHistogram } from '../../../raft/index.ts';

/** The label `node` is added to every series, and `worker` if the node has several. */
export type Series<Value = number> = readonly [labels: Readonly<Record<string, string>>, value: Value];

/** One value without labels, a list of series, or null for none. */
export type Reading<Value> = Value | Series<Value>[] | null;

interface Declaration<Type, Value> {
  readonly type: Type;
  readonly name: string;
  readonly help: string;
  /** See `perNode`. */
  readonly isPerNode?: true;
  readonly read: () => Reading<Value> | Promise<Reading<Value>>;
}

export type Metric = Declaration<'gauge' | 'counter', number> | Declaration<'histogram', DurationHistogram>;

type Read<Value> = Declaration<unknown, Value>['read'];

export const gauge = (name: string, help: string, read: Read<number>): Metric => ({ type: 'gauge', name, help, read });

/** Marks a metric that is the same in all workers of a node. It is reported once, without the label `worker`. */
export const perNode = (metric: Metric): Metric => ({ ...metric, isPerNode: true });

/** Report every series from zero, or `rate()` misses its first increase. */
export function counter(name: `${string}_total`, help: string, read: Read<number>): Metric {
  return { type: 'counter', name, help, read };
}

export function histogram(name: `${string}_seconds`, help: string, read: Read<DurationHistogram>): Metric {
  return { type: 'histogram', name, help, read };
}

/** Returns one series per property, with its name as the value of `label`. */
export const byLabel = (label: string, values: Readonly<Record<string, number>>): Series[] =>
  Object.entries(values).map(([name, value]) => [{ [label]: name }, value]);

/** A worker reports 1. The worker that serves the scrape adds 0 for each that has not responded. */
export const WORKER_UP = 'quorate_worker_up';
