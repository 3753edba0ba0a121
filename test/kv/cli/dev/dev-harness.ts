/** Runs `quorate dev` with a different node program. Arguments: the options as JSON, then the node's command line. */
import { describeError } from '../../../../src/kv/cli/common/errors.ts';
import { runDev } from '../../../../src/kv/cli/dev/run-dev.ts';

const [flags, ...program] = process.argv.slice(2);
try {
  await runDev({
    nodes: undefined,
    shards: undefined,
    replicas: undefined,
    port: undefined,
    fresh: false,
    restart: true,
    output: 'table',
    ...JSON.parse(flags ?? '{}'),
    program,
  });
} catch (error) {
  const { exitCode, line } = describeError(error);
  console.error(`quorate: ${line}`);
  process.exitCode = exitCode;
}
