/**
 * Decodes text input. `Buffer.toString` would replace invalid bytes by U+FFFD, so that two different keys in a
 * Windows-1252 file would become the same key. A leading byte order mark is dropped.
 */

const newDecoder = () => new TextDecoder('utf-8', { fatal: true });
const SHARED_DECODER = newDecoder();

function decode(decoder: typeof SHARED_DECODER, bytes: Uint8Array, name: string, stream: boolean): string {
  try {
    return decoder.decode(bytes, { stream });
  } catch (error) {
    if (!(error instanceof TypeError)) throw error;
    throw new Error(`${name}: is not valid UTF-8; convert it from its encoding, such as UTF-16 or Windows-1252`);
  }
}

/** @param name begins the message of the error for invalid bytes, such as a file name or `line 7` */
export const decodeUtf8 = (bytes: Uint8Array, name: string): string => decode(SHARED_DECODER, bytes, name, false);

/** Like `decodeUtf8`, for a stream whose chunks may end within a character. */
export async function* decodeUtf8Stream(chunks: AsyncIterable<Uint8Array>, name: string): AsyncGenerator<string> {
  const decoder = newDecoder();
  for await (const chunk of chunks) yield decode(decoder, chunk, name, true);
  decode(decoder, new Uint8Array(), name, false);
}
