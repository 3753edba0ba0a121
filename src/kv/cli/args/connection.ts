/** Turns the flags and variables that say how to reach a cluster into client options. */
import { readFileSync } from 'node:fs';
import type { QuorateClientOptions } from '../../client/index.js';
import { CliError } from '../common/errors.js';
import type { GlobalOptions } from './options.js';
import { parseEndpoints } from './values.js';

function readText(what: string, file: string): string {
  try {
    return readFileSync(file, 'utf8');
  } catch (error) {
    throw new CliError(`cannot read the ${what} file ${file}: ${(error as NodeJS.ErrnoException).code}`);
  }
}

/** With a CA, endpoints without a scheme use HTTPS. Throws `CliError` if a file is unreadable. */
export function connectionOptions(
  flags: Pick<GlobalOptions, 'endpoints' | 'ca' | 'token-file'>,
  env: NodeJS.ProcessEnv,
): Pick<QuorateClientOptions, 'endpoints' | 'ca' | 'token'> {
  const { endpoints, ca: caFile = env['QUORATE_CA'], 'token-file': tokenFile } = flags;
  const inlineToken = env['QUORATE_TOKEN'] || undefined;
  const file = tokenFile ?? (inlineToken ? undefined : env['QUORATE_TOKEN_FILE'] || undefined);
  return {
    endpoints: parseEndpoints(endpoints, caFile ? 'https' : 'http'),
    ca: caFile ? readText('CA', caFile) : undefined,
    token: file === undefined ? inlineToken : readText('token', file),
  };
}
