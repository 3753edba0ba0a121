package quorate

// Computes what a write does to a key, so that a transaction can read its own writes, and merge those of one key.

import (
	"bytes"
	"cmp"
	"math/big"
	"strconv"
)

// overwrites reports whether the key's state after the operation does not depend on its state before.
func (op Op) overwrites() bool {
	return op.kind == "delete" || (op.kind == "put" && op.fields["ttl"] != "keep")
}

func (op Op) expiry() (options []Option) {
	for _, name := range []string{"ttl", "expires_at", "lease"} {
		if value := op.fields[name]; value != "" {
			options = append(options, Option{name, value})
		}
	}
	return options
}

func (op Op) contentType() string {
	return cmp.Or(op.fields["content_type"], "application/octet-stream")
}

func (op Op) item(keysOnly bool) Item {
	item := Item{Key: op.key, ContentType: op.contentType()}
	if !keysOnly {
		item.Value = bytes.Clone(op.value)
	}
	return item
}

// appliedTo takes and returns a key's state as the put that would produce it, or as nil for a missing key.
func (op Op) appliedTo(state *Op) (*Op, error) {
	put := func(value []byte, contentType string, expiry []Option) (*Op, error) {
		return new(newOp("put", op.key, value, append(expiry, WithContentType(contentType))...)), nil
	}
	switch {
	case op.kind == "delete", op.kind == "touch" && state == nil:
		return nil, nil
	case op.kind == "touch":
		return put(state.value, state.contentType(), op.expiry())
	case op.overwrites():
		return &op, nil
	case op.kind == "put" && state == nil:
		return put(op.value, op.contentType(), nil)
	case op.kind == "put":
		return put(op.value, op.contentType(), state.expiry())
	case state == nil:
		state, _ = put([]byte("0"), "text/plain", op.expiry())
	}
	number := func(text string) *big.Int {
		value, _ := new(big.Int).SetString(text, 10)
		return value
	}
	stored, err := strconv.ParseInt(string(state.value), 10, 64)
	sum := big.NewInt(stored)
	sum.Add(sum, number(cmp.Or(op.fields["by"], "1")))
	isNumber := err == nil && strconv.FormatInt(stored, 10) == string(state.value)
	lowest, highest := cmp.Or(number(op.fields["min"]), sum), cmp.Or(number(op.fields["max"]), sum)
	if isNumber && (sum.Cmp(lowest) < 0 || sum.Cmp(highest) > 0) {
		return nil, errorf(ErrOutOfRange.Code, "the counter %q would be %v", op.key, sum)
	}
	if !isNumber || !sum.IsInt64() {
		return nil, errorf("not_a_number", "the value of %q or the sum is not a decimal int64", op.key)
	}
	return put([]byte(sum.String()), state.contentType(), state.expiry())
}
