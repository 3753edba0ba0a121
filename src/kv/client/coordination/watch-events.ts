/** Decodes the server-sent events of a watch. */
import { createParser, type EventSourceMessage } from 'eventsource-parser';
import { QuorateError, readProblem, withOrigin } from '../errors.ts';
import { malformed, parseFields, readItem, readRemoval } from '../responses.ts';
import { MAX_RESPONSE_BYTES } from '../transport/http-send.ts';
import type { ListedKey } from '../types.ts';

/** `cursor` resumes the watch after this event. */
export type WatchEvent<T = Buffer | null> = {
  readonly cursor: string;
} /** `value` is null only if it is above 4 KiB and has changed again, so that a later event follows. */ & (
  | ({ readonly type: 'put' } & ListedKey<T>)
  | { readonly type: 'delete' | 'expire'; readonly key: Buffer; readonly revision: string }
  /** The watch is established, and any initial keys have been sent. Also follows `stale` once the watch has resumed. */
  | { readonly type: 'synced' }
  /** Changes are not arriving, for the reason in `error`. The watch keeps trying, and will miss none of them. */
  | { readonly type: 'stale'; readonly error: QuorateError }
  /** Discard the state built from earlier events: the initial keys follow again. */
  | { readonly type: 'reset' }
  /** No watched key has changed, but there is a newer cursor to save. */
  | { readonly type: 'progress' }
);

function decode({ event: type, id: cursor = '', data }: EventSourceMessage, base: string): WatchEvent[] {
  switch (type) {
    case 'put':
      return [{ type, ...readItem(parseFields(data)), cursor }];
    case 'delete':
    case 'expire':
      return [{ type, ...readRemoval(parseFields(data)), cursor }];
    case 'synced':
    case 'reset':
    case 'progress':
      return [{ type, cursor }];
    case 'error': {
      const problem = readProblem({
        status: Number(parseFields(data)['status']),
        headers: {},
        body: Buffer.from(data),
      });
      throw problem === null ? malformed(data) : new QuorateError(withOrigin(problem, base));
    }
    default:
      return [];
  }
}

/** Returns a function that takes the next chunk of a stream from `base`, and returns the events that it completes. */
export function createEventDecoder(base: string): (chunk: Uint8Array) => Iterable<WatchEvent> {
  const text = new TextDecoder();
  const messages: EventSourceMessage[] = [];
  const parser = createParser({
    onEvent: (message) => messages.push(message),
    maxBufferSize: MAX_RESPONSE_BYTES,
    onError({ type }) {
      if (type === 'max-buffer-size-exceeded') throw malformed(`an event exceeded ${MAX_RESPONSE_BYTES} bytes`);
    },
  });
  return function* (chunk) {
    parser.feed(text.decode(chunk, { stream: true }));
    for (const message of messages.splice(0)) yield* decode(message, base);
  };
}
