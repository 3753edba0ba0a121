/** Thrown by decoders on invalid input. The transport closes the connection that carried it. */
export class MalformedFrame extends Error {
  override readonly name = 'MalformedFrame';
}
