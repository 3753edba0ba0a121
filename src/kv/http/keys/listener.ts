/**
 * Serves `/v1/kv` directly on `node:http`. This is the hot path, and Express handles only a sixth as many small
 * requests per second.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import type { KvService } from '../../api/index.js';
import type { ApiOperation } from '../../api/request-observers.js';
import { fail } from '../../api/result.js';
import {
  BodyBudget,
  type BodyResult,
  declaredLength,
  expectsContinue,
  readBody,
  type Shard,
} from '../server/body-reader.js';
import { requestIdOf } from '../server/request-headers.js';
import type { Call, Responder } from '../server/responder.js';
import {
  EMPTY_BODY,
  type HttpResponse,
  problemResponse,
  type Rejection,
  rejectionResponse,
} from '../server/response.js';
import { runKv, runList } from './exchange.js';
import { parseListHead } from './list-request.js';
import { parseKvHead } from './operations.js';
import { type KvHead, valueTooLarge } from './request.js';

export class KvListener {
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

  onKey(req: IncomingMessage, res: ServerResponse, target: string): void {
    const startMs = performance.now();
    const head = parseKvHead(req.method ?? '', target, req.headers);
    if (!head.ok) {
      this.#reject(callOf(req, res, 'invalid', startMs), head);
      return;
    }
    const call: Call = {
      req,
      res,
      operation: head.operation.name,
      requestId: head.context.requestId,
      startMs,
    };
    if (head.operation.hasBody) this.#readAndRun(call, head);
    else this.#run(call, head, EMPTY_BODY, null);
  }

  onList(req: IncomingMessage, res: ServerResponse, target: string): void {
    const startMs = performance.now();
    const head = parseListHead(req.method ?? '', target, req.headers);
    if (!head.ok) {
      this.#reject(callOf(req, res, 'invalid', startMs), head);
      return;
    }
    const call: Call = { req, res, operation: 'list', requestId: head.context.requestId, startMs };
    runList(this.#kv, head).then(
      (response) => this.#responder.send(call, response),
      (error: unknown) => this.#failed(call, error),
    );
  }

  #reject(call: Call, rejection: Rejection): void {
    this.#responder.sendBeforeBody(call, rejectionResponse(rejection, this.#kv.epoch()), this.#valueBytes);
  }

  #readAndRun(call: Call, head: KvHead): void {
    const valueBytes = this.#valueBytes;
    const budget = this.#budget;
    const shard = this.#kv.shardOf(head.key);
    const declaredBytes = declaredLength(call.req);
    if (declaredBytes !== null && declaredBytes > valueBytes) {
      this.#reject(call, valueTooLarge(valueBytes));
    } else if (declaredBytes !== null && !budget.fits(declaredBytes, shard)) {
      this.#reject(call, OVERLOADED);
    } else {
      if (expectsContinue(call.req)) call.res.writeContinue();
      readBody(call.req, declaredBytes, { valueBytes, budget, shard }, (result) =>
        this.#onBody(call, head, result, shard),
      );
    }
  }

  #onBody(call: Call, head: KvHead, result: BodyResult, shard: Shard): void {
    if (result.kind === 'whole') {
      this.#run(call, head, result.body, shard);
    } else if (result.kind !== 'aborted') {
      const rejections = { too_large: valueTooLarge(this.#valueBytes), overloaded: OVERLOADED, stalled: STALLED };
      this.#responder.sendAndLinger(call, rejectionResponse(rejections[result.kind], this.#kv.epoch()));
    }
  }

  #run(call: Call, head: KvHead, body: Buffer, shard: Shard): void {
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
    try {
      runKv(this.#kv, head, body, respond);
    } catch (error) {
      if (responded) throw error;
      this.#responder.logFailure(call, error);
      respond(this.#internal());
    }
  }

  #failed(call: Call, error: unknown): void {
    this.#responder.logFailure(call, error);
    if (!call.res.headersSent) this.#responder.send(call, this.#internal());
  }

  #internal(): HttpResponse {
    return problemResponse(
      { code: 'internal', detail: 'internal error; search the node log for the request id' },
      this.#kv.epoch(),
    );
  }
}

const OVERLOADED = fail('overloaded', 'limits.inflight_bytes is exhausted for this node or shard; retry later');

const STALLED = fail(
  'overloaded',
  'upload aborted: request body stalled while limits.inflight_bytes was exhausted; retry',
);

function callOf(req: IncomingMessage, res: ServerResponse, operation: ApiOperation, startMs: number): Call {
  return { req, res, operation, requestId: requestIdOf(req.headers), startMs };
}
