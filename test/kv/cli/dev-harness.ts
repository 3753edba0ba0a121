/**
 * `quorate dev` with other nodes: flags as JSON in the first argument, the node's program after it. Run with tsx:
 * the built program has no modules to import.
 */
import { describeError } from '../../../src/kv/cli/common/errors.js';
import { runDev } from '../../../src/kv/cli/dev/run-dev.js';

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
  const { exitCode: exit, line } = describeError(error);
  console.error(`quorate: ${line}`);
  process.exitCode = exit;
}
