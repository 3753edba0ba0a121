// Drives a server of the Redis protocol, with one connection per client and no retries. Only a WAIT is pipelined.

package main

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"
)

// A fixed window, as rate-limiting libraries implement it.
const rateLimitScript = `local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return {n, redis.call('PTTL', KEYS[1])}`

type redis struct {
	address string
	conn    net.Conn
	reader  *bufio.Reader
	request []byte
	// If positive, each SET is followed by a WAIT for this many replicas.
	replicas int
}

func (r *redis) call(args ...string) error { return r.pipeline(args) }

// pipeline fails for an error reply or a null. The call after a failure uses a new connection.
func (r *redis) pipeline(commands ...[]string) (err error) {
	if r.conn == nil {
		if r.conn, err = net.Dial("tcp", r.address); err != nil {
			return err
		}
		r.reader = bufio.NewReader(r.conn)
	}
	r.request = r.request[:0]
	for _, args := range commands {
		r.request = fmt.Appendf(r.request, "*%d\r\n", len(args))
		for _, arg := range args {
			r.request = fmt.Appendf(r.request, "$%d\r\n%s\r\n", len(arg), arg)
		}
	}
	r.conn.SetDeadline(time.Now().Add(requestTimeout))
	_, err = r.conn.Write(r.request)
	for i := 0; i < len(commands) && err == nil; i++ {
		err = r.readReply()
	}
	if err != nil {
		r.conn.Close()
		r.conn = nil
	}
	return err
}

func (r *redis) readReply() error {
	line, err := r.reader.ReadSlice('\n')
	if err != nil || line[0] == '+' || line[0] == ':' {
		return err
	}
	kind := line[0]
	length, err := strconv.Atoi(string(line[1 : len(line)-2]))
	if err != nil || length < 0 {
		return fmt.Errorf("unexpected reply %q", line)
	}
	if kind == '$' {
		_, err = r.reader.Discard(length + 2)
		return err
	}
	for ; length > 0 && err == nil; length-- {
		err = r.readReply()
	}
	return err
}

func (r *redis) get(key string) error { return r.call("GET", key) }

func (r *redis) put(key, value string) error {
	if r.replicas == 0 {
		return r.call("SET", key, value)
	}
	return r.pipeline([]string{"SET", key, value}, []string{"WAIT", strconv.Itoa(r.replicas), "0"})
}

func (r *redis) scan(string, string, int) (int, error) {
	return 0, errors.New("the Redis protocol has no ranges")
}

func (r *redis) putAll(values map[string]string) error {
	args := []string{"MSET"}
	for key, value := range values {
		args = append(args, key, value)
	}
	return r.call(args...)
}

// limitRate runs the script on one key, whatever the index.
func limitRate(s store, _, _ int) error {
	r, isRedis := s.(*redis)
	if !isRedis {
		return errors.New("scripts need the Redis protocol")
	}
	return r.call("EVAL", rateLimitScript, "1", "limit", "60000")
}
