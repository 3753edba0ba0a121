/** `quorate backup take-over`: lets this cluster continue the continuous backup of a cluster that it replaces. */
import type { Argv } from 'yargs';
import { systemClock } from '../../../client/system-ports.ts';
import { openTarget } from '../../../tools/backup/archive/open-target.ts';
import type { StoredPoint } from '../../../tools/backup/points/point-file.ts';
import { type GlobalOptions, YES_OPTION } from '../../args/options.ts';
import { confirmChange } from '../../common/confirm.ts';
import { info, print, warn } from '../../common/output.ts';
import { plural } from '../../render/format.ts';
import { withClient } from '../with-client.ts';
import { secretOf, withTarget } from './options.ts';

const changeText = (location: string, { cluster_id: owner, keys, created }: StoredPoint): string =>
  `It will take ${location} from cluster ${owner}, which had ${plural(keys, 'key')} at ${created}. The restore points of that cluster will expire.`;

export const backupTakeOverCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'take-over <target>',
    'Make this cluster the owner of a continuous backup whose owner has stopped',
    (command) =>
      withTarget(command)
        .option('yes', YES_OPTION)
        .example('$0 backup take-over s3://backups/prod', 'Continue the backup of a lost cluster'),
    async (args) => {
      const { takeOver } = await import('../../../tools/backup/points/take-over.ts');
      const [storage, secret] = [await openTarget(args.target), await secretOf(args)];
      const result = await withClient(args, (client) =>
        takeOver({
          client,
          storage,
          secret,
          clock: systemClock,
          log: (level, text) => ({ info, warn })[level](text),
          async confirm(last) {
            await confirmChange(client, args.yes, () => changeText(storage.location, last));
          },
        }),
      );
      const { location } = storage;
      const line = `${location} ${result.changed ? 'now' : 'already'} belongs to cluster ${result.cluster_id}`;
      await print(args.output, { location, ...result }, () => line);
    },
  );
