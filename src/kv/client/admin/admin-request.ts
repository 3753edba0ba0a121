/**
 * Encodes calls of admin routes. A route is identified by its method and path, which the compiler checks against the
 * route table. Only the table's types are imported, so the client does not load the schemas.
 */
import type { AdminOperations } from '../../api/index.ts';
import { checkType } from '../arguments.ts';
import { type Call, jsonBody } from '../calls/call.ts';
import { encodeBytes } from '../key-path.ts';

/** The method and path of an admin route, such as `GET /v1/admin/reshard/{id}`. */
export type AdminOperation = keyof AdminOperations;
export type AdminRequest<Op extends AdminOperation> = AdminOperations[Op]['request'];
export type AdminResponse<Op extends AdminOperation> = AdminOperations[Op]['response'];

export const BINARY_TYPE = 'application/octet-stream';

const encode = (value: unknown): string =>
  value instanceof Uint8Array ? encodeBytes(value) : encodeURIComponent(String(value));

/** Fields named in the path go there. The others form the query of a GET or an upload, or else the JSON body. */
export function encodeAdminRequest(operation: AdminOperation, input: object): Call {
  const [method, template] = operation.split(' ') as [Call['method'], string];
  const fields = new Map(Object.entries(input).filter(([, value]) => value !== undefined));
  const path = template.replace(/\{(\w+)\}/g, (_, name: string) => {
    const value = fields.get(name);
    checkType(name, value, ['string', 'number']);
    fields.delete(name);
    return encode(value);
  });
  const query = (): string[] => [...fields].map(([name, value]) => `${name}=${encode(value)}`);
  if (method === 'GET') return { method, path, query: query(), headers: {}, safety: 'read' };
  const safety = method === 'POST' ? 'once' : 'repeatable';
  if (method === 'DELETE') return { method, path, query: query(), headers: {}, safety };
  const upload = fields.get('upload');
  if (upload instanceof Uint8Array) {
    fields.delete('upload');
    const headers = { 'Content-Type': BINARY_TYPE };
    // Long-running, because resending an upload after a short timeout would add work to an already slow cluster.
    return { method, path, query: query(), headers, body: upload, safety, longRunning: true };
  }
  // A dry run changes nothing, but it queries every shard.
  const dryRun = fields.get('dry_run') === true;
  return {
    method,
    path,
    query: [],
    ...jsonBody(Object.fromEntries(fields)),
    safety: dryRun ? 'read' : safety,
    longRunning: dryRun,
  };
}
