/** Checks that a controller command changes only the settings that it names. */
import { type Entry, EntryKind } from '../../../../src/raft/index.ts';
import {
  type CheckedCommand,
  ControllerStateMachine,
  decodeControllerCommand,
} from '../../../../src/shardctrl/index.ts';
import { spyOn, withSpies } from '../../common/spy.ts';

type Settings = ReturnType<ControllerStateMachine['settings']>;

export class SettingsKept {
  readonly #failed: (what: string) => void;

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const failed = this.#failed;
    return withSpies(run, [
      spyOn(
        ControllerStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: ControllerStateMachine, entry: Entry) {
            const before = this.settings();
            const result = apply.call(this, entry);
            const after = this.settings();
            if (after !== before) {
              const violation = checkChange(before, after, entry);
              if (violation !== null) failed(`settings: ${violation} at index ${entry.index}`);
            }
            return result;
          },
      ),
    ]);
  }
}

function checkChange(before: Settings, after: Settings, entry: Entry): string | null {
  const decoded = entry.kind === EntryKind.Command ? decodeControllerCommand(entry.data) : null;
  const expected = decoded?.ok === true ? changed(before, decoded.command) : before;
  const [found, wanted] = [JSON.stringify(after), JSON.stringify(expected)];
  return found === wanted ? null : `expected ${wanted}, found ${found}`;
}

function changed(before: Settings, command: CheckedCommand): Settings {
  if (command.kind === 'change_settings') {
    const { rebuildAfterMs = before.rebuildAfterMs, autoReplace, autoSplitBytes, verifyEveryMs } = command;
    return {
      ...before,
      rebuildAfterMs,
      ...(command.rebuildAfterMs !== undefined && { rebuildAfterSource: 'operator' }),
      ...(autoReplace !== undefined && { autoReplace }),
      ...(autoSplitBytes !== undefined && { autoSplitBytes }),
      ...(verifyEveryMs !== undefined && { verifyEveryMs }),
    };
  }
  if (command.kind === 'default_settings' && before.rebuildAfterSource !== 'operator')
    return { ...before, rebuildAfterMs: command.rebuildAfterMs, rebuildAfterSource: 'configuration' };
  if (command.kind !== 'balance_settings') return before;
  const { auto, limit_percent, hold_s: holdSeconds } = before.balance;
  const balance = {
    auto: command.auto ?? auto,
    limit_percent: command.limit_percent ?? limit_percent,
    hold_s: command.hold_s ?? holdSeconds,
  };
  return { ...before, balance };
}
