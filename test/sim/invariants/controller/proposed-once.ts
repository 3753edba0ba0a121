/**
 * Checks that each admin command appears in the controller's log at most once, and not at all if the caller was told
 * that it was not applied.
 */
import { ControllerClient } from '../../../../src/kv/cluster/map/controller-client.ts';
import { type Entry, EntryKind } from '../../../../src/raft/index.ts';
import {
  type ControllerCommand,
  ControllerStateMachine,
  decodeControllerCommand,
  encodeControllerCommand,
} from '../../../../src/shardctrl/index.ts';
import { spyOn, withSpies } from '../../common/spy.ts';

/** Commands that only callers propose. The exceptions are a member's address update and an automatic split. */
const TRACKED_KINDS: ReadonlySet<string> = new Set([
  'register_node',
  'reshard',
  'move',
  'plan_control',
  'undo_plan',
  'cancel_drain',
  'change_settings',
  'balance_settings',
]);

export class ProposedOnce {
  readonly #failed: (what: string) => void;
  /** By command: how many more times it may appear in the log. */
  readonly #left = new Map<string, number>();
  /** By registration: whether the node was already in the map when it first appeared in the log. */
  readonly #ofKnownNode = new Map<string, boolean>();
  #index = 0;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        ControllerClient.prototype,
        'propose',
        (propose) =>
          async function (this: ControllerClient, command: ControllerCommand, timeoutMs) {
            const what = textOf(encodeControllerCommand(command, 0));
            self.#count(what, 1);
            const result = await propose.call(this, command, timeoutMs);
            if (result.kind === 'unavailable') self.#count(what, -1);
            return result;
          },
      ),
      spyOn(
        ControllerStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: ControllerStateMachine, entry: Entry) {
            if (entry.kind === EntryKind.Command && entry.index > self.#index) {
              self.#index = entry.index;
              const what = textOf(entry.data);
              if (what !== null && !self.#isNewAddress(what, this)) self.#count(what, -1);
            }
            return apply.call(this, entry);
          },
      ),
    ]);
  }

  /**
   * True if the controller leader may have proposed this registration itself, to update a member's address or labels. A
   * node with an old map may have proposed the same command.
   */
  #isNewAddress(what: string, machine: ControllerStateMachine): boolean {
    const command = JSON.parse(what) as ControllerCommand;
    if (command.kind !== 'register_node') return false;
    const known = this.#ofKnownNode.get(what) ?? machine.map()?.nodes.some(({ id }) => id === command.node.id) === true;
    this.#ofKnownNode.set(what, known);
    return known || !this.#left.has(what);
  }

  #count(what: string | null, by: number): void {
    if (what === null) return;
    const left = (this.#left.get(what) ?? 0) + by;
    this.#left.set(what, left);
    if (left < 0) this.#failed(`controller command logged more often than it was proposed: ${what}`);
  }
}

/** Serializes a tracked command. Returns null for other kinds. */
function textOf(data: Uint8Array): string | null {
  const decoded = decodeControllerCommand(data);
  if (!decoded.ok || 'autoSplit' in decoded.command) return null;
  return TRACKED_KINDS.has(decoded.command.kind) ? JSON.stringify(decoded.command) : null;
}
