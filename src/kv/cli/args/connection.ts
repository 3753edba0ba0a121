/** Turns the flags and variables that say how to reach a cluster into client options. */
import type { QuorateClientOptions } from '../../client/index.js';
import { readCredentialFile, readTokenFile } from '../../config/secret-file.js';
import type { GlobalOptions } from './options.js';
import { parseEndpoints } from './values.js';

/**
 * With a CA or a token, endpoints without a scheme use HTTPS, so that a token is sent in the clear only on request.
 * Throws if a file is unreadable.
 */
export function connectionOptions(
  flags: Pick<GlobalOptions, 'endpoints' | 'ca' | 'token-file'>,
  env: NodeJS.ProcessEnv,
): Pick<QuorateClientOptions, 'endpoints' | 'ca' | 'token'> {
  const { endpoints, ca: caFile = env['QUORATE_CA'], 'token-file': tokenFile } = flags;
  const inlineToken = env['QUORATE_TOKEN'] || undefined;
  const file = tokenFile ?? (inlineToken ? undefined : env['QUORATE_TOKEN_FILE'] || undefined);
  return {
    endpoints: parseEndpoints(endpoints, caFile || file !== undefined || inlineToken ? 'https' : 'http'),
    ca: caFile ? readCredentialFile('CA', caFile) : undefined,
    token: file === undefined ? inlineToken : readTokenFile(file),
  };
}
