import { ByteReader } from '../byte-reader.ts';

/** Thrown by decoders on invalid input. The transport closes the connection that carried it. */
export class MalformedFrame extends Error {
  override readonly name = 'MalformedFrame';
}

const malformed = (problem: string): Error => new MalformedFrame(`frame ${problem}`);

/** Returns a reader that throws `MalformedFrame`. */
export const frameReader = (frame: Buffer): ByteReader => new ByteReader(frame, 0, malformed);
