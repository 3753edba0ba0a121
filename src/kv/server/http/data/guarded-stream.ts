/** Ends a streamed response when its caller loses access: by revocation, expiry or a change of a role. */
import type { Caller, Requirement } from '../../../api/auth/access.ts';
import type { ApiError } from '../../../api/index.ts';
import type { ResponseStream } from '../server/response.ts';

/** @param describe returns the last chunk, which tells the client why the stream has ended */
export function guardStream(
  source: ResponseStream,
  caller: Caller,
  requirements: readonly Requirement[],
  describe?: (error: ApiError) => string,
): ResponseStream {
  let open = true;
  const lastChunks: string[] = [];
  const close = (): void => {
    open = false;
    stopChecking();
    source.close();
  };
  const deny = (error: ApiError): void => {
    if (describe !== undefined) lastChunks.push(describe(error));
    close();
  };
  const stopChecking = caller.keepChecking(requirements, deny);
  return {
    close,
    isClosed: () => !open,
    async next() {
      const chunk = open ? await source.next() : null;
      // `keepChecking` runs only periodically. Checking each chunk too ensures that none is sent after access is lost.
      const denial = open ? caller.check(requirements) : null;
      if (denial !== null) deny(denial.error);
      return open ? chunk : (lastChunks.pop() ?? null);
    },
  };
}
