/** Bundles a state engine with its write buffer and its state machine. */
import type { GroupId } from '../../core/index.ts';
import type { StateEngine, StateMachine } from '../../ports.ts';
import type { ReplicaEnvironment } from '../context/environment.ts';
import { type AppliedMeta, AppliedState } from './applied-state.ts';
import type { RowCache } from './row-cache.ts';

export interface OpenState {
  readonly engineName: string;
  readonly rows: AppliedState;
  readonly machine: StateMachine;
}

interface StateBase {
  readonly engineName: string;
  readonly engine: StateEngine;
  /** The log position that the engine's rows reflect. */
  readonly meta: AppliedMeta;
}

/**
 * The longest that rows are buffered before they are written to the engine. Each write costs as much as dozens of rows,
 * which adds up on a node with many groups.
 */
const WRITE_DELAY_MS = 1_000;

/** The caller must still call `machine.open`. `failed` is called if an engine write fails. */
export function createState(
  base: StateBase,
  environment: ReplicaEnvironment,
  rowCache: RowCache,
  group: GroupId,
  failed: (error: Error) => void,
): OpenState {
  const { clock, disk } = environment;
  const pace = (write: () => void): void => {
    clock.after(WRITE_DELAY_MS, write);
  };
  const machine = environment.newMachine(group);
  const track = <T>(operation: Promise<T>): Promise<T> => disk.track('state', operation);
  const rows = new AppliedState(base.engine, base.meta, failed, rowCache, pace, () => machine.endBatch?.(), track);
  return { engineName: base.engineName, rows, machine };
}
