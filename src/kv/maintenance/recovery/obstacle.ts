/** The error with which a step of a recovery reports that it cannot proceed. */
import type { ApiError } from '../../api/index.ts';

export class Obstacle extends Error {
  readonly code: ApiError['code'];
  /** False if it may pass by itself, as an election does. */
  readonly isFinal: boolean;

  constructor(code: ApiError['code'], detail: string, { isFinal = false } = {}) {
    super(detail);
    this.code = code;
    this.isFinal = isFinal;
  }
}
