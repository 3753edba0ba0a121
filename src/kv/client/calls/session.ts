/** Accumulates the session tokens of all responses. Concurrent calls return diverging tokens, so they are merged. */
import { mergeSessionTokens, parseSessionToken } from '../../api/data/session-token.ts';
import { clientError } from '../errors.ts';

export class Session {
  token: string | null = null;

  /** @param sent the token of the request, if it had one */
  observe(received: string, sent?: string): void {
    this.token = mergeSessionTokens(this.token ?? '', received, sent);
  }

  /** Merges another client's token. An unusable one is rejected, because it would replace this client's. */
  join(token: string): void {
    const cluster = parseSessionToken(token)?.cluster;
    if (cluster === undefined || cluster !== parseSessionToken(this.token ?? token)?.cluster) {
      throw clientError('invalid_argument', 'the session token is malformed or belongs to another cluster');
    }
    this.observe(token);
  }
}
