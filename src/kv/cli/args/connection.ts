/** Turns the flags and variables that say how to reach a cluster into client options. */
import { statSync } from 'node:fs';
import { readCredentialFile, readTokenFile } from '../../config/secret-file.ts';
import type { GlobalOptions } from './options.ts';
import { parseEndpoints } from './values.ts';

interface Connection {
  readonly endpoints: readonly string[];
  readonly ca: (() => string) | undefined;
  readonly token: (() => string) | string | undefined;
}

/**
 * Returns a function that reads the file, so that a long-running command notices when the file is replaced. A pipe, as
 * in `--token-file <(...)`, is read only once: a second read would find nothing, or block.
 */
function follow(file: string, read: (file: string) => string): () => string {
  const first = read(file);
  return statSync(file).isFile() ? () => read(file) : () => first;
}

/**
 * With a CA or a token, endpoints without a scheme use HTTPS, so that a token is sent in the clear only on request.
 * Throws if a file is unreadable.
 */
export function connectionOptions(
  flags: Pick<GlobalOptions, 'endpoints' | 'ca' | 'token-file'>,
  env: NodeJS.ProcessEnv,
): Connection {
  const { endpoints, ca: caFile = env['QUORATE_CA'], 'token-file': tokenFile } = flags;
  const inlineToken = env['QUORATE_TOKEN'] || undefined;
  const file = tokenFile ?? (inlineToken ? undefined : env['QUORATE_TOKEN_FILE'] || undefined);
  return {
    endpoints: parseEndpoints(endpoints, caFile || file !== undefined || inlineToken ? 'https' : 'http'),
    ca: caFile ? follow(caFile, (path) => readCredentialFile('CA', path)) : undefined,
    token: file === undefined ? inlineToken : follow(file, readTokenFile),
  };
}
