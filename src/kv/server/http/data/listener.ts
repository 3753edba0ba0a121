/**
 * Serves the data routes directly on `node:http`. This is the hot path, and Express handles only a sixth as many small
 * requests per second.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Caller } from '../../../api/access.js';
import type { KvService } from '../../../api/index.js';
import { fail } from '../../../api/result.js';
import { BodyBudget, declaredLength, expectsContinue, readBody, type Shard } from '../server/body-reader.js';
import { isClientGone } from '../server/client-presence.js';
import { requestIdOf } from '../server/request-headers.js';
import { spanOf } from '../server/request-span.js';
import type { Call, Responder } from '../server/responder.js';
import { EMPTY_BODY, type HttpResponse, internalError, type Rejection, rejectionResponse } from '../server/response.js';
import { type Accepted, accept, bodyBytesMax, bodyTooLarge, dispatch, type Resource } from './dispatch.js';

export class DataListener {
  readonly #kv: KvService;
  readonly #responder: Responder;
  readonly #valueBytes: number;
  readonly #budget: BodyBudget;

  constructor(kv: KvService, responder: Responder, config: { valueBytes: number; inflightBytes: number }) {
    this.#kv = kv;
    this.#responder = responder;
    this.#valueBytes = config.valueBytes;
    this.#budget = new BodyBudget(config.inflightBytes);
  }

  get inflightBytes(): number {
    return this.#budget.inflightBytes;
  }

  serve(req: IncomingMessage, res: ServerResponse, resource: Resource, target: string, caller: Caller): void {
    const startMs = performance.now();
    const request = accept(this.#kv, caller, resource, req.method ?? '', target, req.headers, this.#valueBytes);
    if (!request.ok) {
      this.#reject({ req, res, operation: 'invalid', requestId: requestIdOf(req.headers), startMs }, request);
      return;
    }
    request.head.context.span = spanOf(req);
    const call: Call = { req, res, operation: request.route.name, requestId: request.head.context.requestId, startMs };
    if (request.route.body === undefined) this.#run(call, request, EMPTY_BODY, null);
    else this.#readAndRun(call, request);
  }

  #reject(call: Call, rejection: Rejection): void {
    this.#responder.sendBeforeBody(call, rejectionResponse(rejection, this.#kv.epoch()), this.#valueBytes);
  }

  #readAndRun(call: Call, request: Accepted): void {
    const budget = this.#budget;
    const maxBytes = bodyBytesMax(request, budget.limitBytes);
    const key = request.route.keyOf?.(request.input);
    const shard = key === undefined ? null : this.#kv.shardOf(key);
    const declaredBytes = declaredLength(call.req);
    if (declaredBytes !== null && declaredBytes > maxBytes) return this.#reject(call, bodyTooLarge(request, maxBytes));
    if (declaredBytes !== null && !budget.fits(declaredBytes, shard)) return this.#reject(call, OVERLOADED);
    if (expectsContinue(call.req)) call.res.writeContinue();
    readBody(call.req, declaredBytes, { valueBytes: maxBytes, budget, shard }, (result) => {
      if (result.kind === 'whole') {
        this.#run(call, request, result.body, shard);
      } else if (result.kind !== 'aborted') {
        const rejections = { too_large: bodyTooLarge(request, maxBytes), overloaded: OVERLOADED, stalled: STALLED };
        this.#responder.sendAndLinger(call, rejectionResponse(rejections[result.kind], this.#kv.epoch()));
      }
    });
  }

  #run(call: Call, request: Accepted, body: Buffer, shard: Shard): void {
    let responded = false;
    const respond = (response: HttpResponse): void => {
      if (responded) throw new Error('invariant: a request got two responses');
      responded = true;
      if (body.length > 0) this.#budget.release(body.length, shard);
      try {
        this.#responder.send(call, response);
      } catch (error) {
        this.#failed(call, error);
      }
    };
    const onError = (error: unknown): void => {
      if (responded) throw error;
      this.#responder.logFailure(call, error);
      respond(internalError(this.#kv.epoch()));
    };
    try {
      dispatch(this.#kv, request, body, respond, () => isClientGone(call.res))?.catch(onError);
    } catch (error) {
      onError(error);
    }
  }

  #failed(call: Call, error: unknown): void {
    this.#responder.logFailure(call, error);
    if (!call.res.headersSent) this.#responder.send(call, internalError(this.#kv.epoch()));
  }
}

const OVERLOADED = fail('overloaded', 'limits.inflight_bytes is exhausted for this node or shard; retry later');

const STALLED = fail(
  'overloaded',
  'upload aborted: request body stalled while limits.inflight_bytes was exhausted; retry',
);
