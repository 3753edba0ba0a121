/** `quorate settings`: shows or changes cluster-wide settings. */
import type { Argv } from 'yargs';
import type { SettingsView } from '../../../client/index.js';
import type { GlobalOptions } from '../../args/options.js';
import { parseDuration } from '../../args/values.js';
import { UsageError } from '../../common/errors.js';
import { type Colors, print } from '../../common/output.js';
import { renderTable } from '../../render/table.js';
import { withClient } from '../with-client.js';

const REBUILD_AFTER = 'rebuild-after';
const OFF = 'off';

/** Parses `rebuild-after=10m` or `rebuild-after=off`. */
function parseChange(text: string): { readonly rebuildAfter: string | null } {
  const [, name, value] = /^([^=]*)=(.*)$/s.exec(text) ?? [];
  if (name !== REBUILD_AFTER || value === undefined) {
    throw new UsageError(
      `settings: must be ${REBUILD_AFTER}=DURATION or ${REBUILD_AFTER}=${OFF}, not ${JSON.stringify(text)}`,
    );
  }
  if (value === OFF) return { rebuildAfter: null };
  parseDuration(REBUILD_AFTER, value);
  return { rebuildAfter: value };
}

function render(colors: Colors, { rebuild_after }: SettingsView): Promise<string> {
  const columns = ['SETTING', 'VALUE', 'DESCRIPTION'].map((title) => ({ title }));
  const meaning =
    rebuild_after === null
      ? 'replicas of a down node are not rebuilt automatically'
      : `replicas are rebuilt elsewhere after their node is down for ${rebuild_after}`;
  return renderTable(colors, columns, [[REBUILD_AFTER, rebuild_after ?? OFF, meaning]]);
}

export const settingsCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'settings [change]',
    'Show or change cluster-wide settings',
    (command) =>
      command
        .positional('change', { type: 'string', describe: `${REBUILD_AFTER}=DURATION or ${REBUILD_AFTER}=${OFF}` })
        .example('$0 settings rebuild-after=10m', 'Rebuild replicas after 10 minutes of downtime'),
    async (args) => {
      const change = args.change === undefined ? null : parseChange(args.change);
      const view = await withClient(args, (client) =>
        change === null ? client.settings() : client.changeSettings(change),
      );
      await print(args.output, view, (colors) => render(colors, view));
    },
  );
