/** Renders the preview or the result of `quorate recover`. */
import type { RecoveryView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { countText } from './format.ts';
import { renderTable } from './table.ts';

const COPIES = {
  complete: 'a migration was interrupted; writes to a lost newer copy are lost',
  partial: 'only an incomplete copy survives; keys may be missing or outdated',
  none: 'no copy survives; all keys are lost',
};

const UNLISTED =
  'a surviving log is too far behind to list every transaction: any after the earliest time above may be applied in part';

function lossOf({ group, state, last_change }: RecoveryView['groups'][number]): string {
  if (state === 'intact') return 'nothing';
  if (state === 'forced' && last_change !== null) return `changes after ${last_change}`;
  return group === 'controller' ? 'ALL settings, roles, tokens and plans' : 'ALL keys';
}

function nextSteps({ state, lost, confirm }: RecoveryView): string[] {
  const nodes = lost.join(', ');
  if (state === 'preview') {
    const fencing = lost.length === 0 ? '' : ` The data directories of ${nodes} will be rejected permanently.`;
    return [`Recovery cannot be undone.${fencing}`, `Confirmation code: ${confirm}`];
  }
  const start = lost.length === 0 ? [] : [`Start ${nodes} with an empty data_dir to restore redundancy.`];
  return ['Recovered: every shard serves again.', ...start];
}

export async function renderRecovery(colors: Colors, view: RecoveryView): Promise<string> {
  if (view.state === 'not_needed') {
    return "Every group has a majority; nothing changed. For a lost node, see 'quorate nodes replace'.";
  }
  const columns = ['GROUP', 'STATE', 'SURVIVOR', 'LAST INDEX', 'KEYS', 'MAY BE LOST'];
  const rows = view.groups.map((each) => {
    const { group, state, node, last_index, keys } = each;
    return [group, state, state === 'empty' ? 'none' : node, String(last_index), countText(keys), lossOf(each)];
  });
  const findings = [
    ...view.slots.map(({ slots, owner, data }) => `slots ${slots} go to ${owner}: ${COPIES[data]}`),
    ...view.transactions.map(({ id, outcome, detail, keys }) => {
      const names = keys.length === 0 ? '' : ` on ${keys.map(({ key }) => JSON.stringify(key)).join(', ')}`;
      return `transaction ${id}${names} is ${outcome}: ${detail}`;
    }),
    ...(view.transactions_complete ? [] : [UNLISTED]),
  ];
  const table = await renderTable(colors, columns, rows);
  const sections = [table, findings.map(colors.yellow).join('\n'), nextSteps(view).join('\n')];
  return sections.filter((text) => text !== '').join('\n\n');
}
