/**
 * What a line of the table of routes is, and how its function answers. `admin-routes.ts`, `member-routes.ts`,
 * `settings-routes.ts` and `verify-routes.ts` hold the lines.
 */
import type { AdminService, KvService, Result } from '../api/index.js';
import type { Query } from './server/query.js';
import {
  type HttpResponse,
  jsonResponse,
  problemResponse,
  type Rejection,
  rejectionResponse,
} from './server/response.js';

export interface AdminRequest {
  readonly query: Query;
  /** The `{id}` of the path. */
  readonly id: string;
  readonly body: unknown;
}

export interface AdminServices {
  readonly kv: KvService;
  readonly admin: AdminService;
}

export interface AdminRoute {
  /** In Express's notation. */
  readonly path: string;
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** Null: any, for probes and scrapers that add their own. */
  readonly parameters: readonly string[] | null;
  /** Whatever the body is, it is neither read nor judged. */
  readonly ignoresBody?: boolean;
  /** Answers late by design. */
  readonly waits?: boolean;
  handle(services: AdminServices, request: AdminRequest): Promise<HttpResponse>;
}

export function respond<T>(services: AdminServices, answer: Result<T>, status: number): HttpResponse {
  const epoch = services.kv.epoch();
  if (!answer.ok) return problemResponse(answer.error, epoch);
  return jsonResponse(status, JSON.stringify(answer.value), epoch);
}

const texts = new WeakMap<object, Buffer>();

/** Of an answer that many get at once, as soon as there is something new: it is put into words for the first of them. */
export function respondAlike<T extends object>(services: AdminServices, answer: Result<T>): HttpResponse {
  if (!answer.ok) return respond(services, answer, 200);
  let text = texts.get(answer.value);
  if (text === undefined) {
    text = Buffer.from(JSON.stringify(answer.value));
    texts.set(answer.value, text);
  }
  return jsonResponse(200, text, services.kv.epoch());
}

export async function refused(services: AdminServices, refusal: Rejection): Promise<HttpResponse> {
  return rejectionResponse(refusal, services.kv.epoch());
}
