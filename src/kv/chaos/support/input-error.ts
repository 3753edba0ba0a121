/** An option, a directory or a cluster is not suitable for the command. Nothing has been changed. */
export class InputError extends Error {
  override readonly name = 'InputError';
}
