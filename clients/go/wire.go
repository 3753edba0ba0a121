package quorate

// The encodings of the HTTP API. Keys travel as base64, so that no URL parser or proxy can turn one into another.

import (
	"encoding/base64"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/url"
	"strconv"
	"time"
)

// An Item is a key with its value, or the result of an operation.
type Item struct {
	Key string
	// Value is nil in the result of a write, and in a list with KeysOnly.
	Value []byte
	// Revision grows with every write of the key. It is 0 for a write of the current transaction.
	Revision uint64
	// Version is 1 for a new key.
	Version     uint64
	ContentType string
	// ExpiresIn is 0 if the key has no expiry.
	ExpiresIn time.Duration
	Lease     string
}

// A Result is the outcome of an operation in a batch or a transaction.
type Result struct {
	Item
	// Number is the sum of an increment, or the position of an appended entry.
	Number int64
	// Err is [ErrNotFound] for a get, deletion or touch of a missing key. Only a batch has other errors here.
	Err error
}

// record is the JSON of an item, a result, a watch event or a log entry.
type record struct {
	Key          string `json:"key"`
	KeyEncoding  string `json:"key_encoding"`
	Value        string `json:"value"`
	Encoding     string `json:"encoding"`
	ValueOmitted bool   `json:"value_omitted"`
	Revision     uint64 `json:"revision,string"`
	Version      uint64 `json:"version"`
	ContentType  string `json:"content_type"`
	ExpiresIn    int64  `json:"expires_in"`
	Lease        string `json:"lease"`
	Position     int64  `json:"position,string"`
	Cursor       string `json:"cursor"`
	AppendedAt   int64  `json:"appended_at"`
	Status       int    `json:"status"`
	Error        *Error `json:"error"`
}

func (r *record) item() Item {
	item := Item{Key: r.Key, Revision: r.Revision, Version: r.Version, ContentType: r.ContentType, Lease: r.Lease}
	item.ExpiresIn = time.Duration(r.ExpiresIn) * time.Millisecond
	if r.KeyEncoding == "base64" {
		key, _ := base64.StdEncoding.DecodeString(r.Key)
		item.Key = string(key)
	}
	switch r.Encoding {
	case "base64":
		item.Value, _ = base64.StdEncoding.DecodeString(r.Value)
	case "utf8":
		item.Value = []byte(r.Value)
	}
	return item
}

func (r *record) result(op Op) Result {
	result := Result{Item: r.item(), Number: r.Position}
	if r.Error != nil {
		result.Err = r.Error
	} else if op.kind == "incr" {
		result.Number, _ = strconv.ParseInt(r.Value, 10, 64)
	}
	return result
}

// An object is the JSON of a request, or a part of it. Its []byte values become base64.
type object = map[string]any

func jsonBody(value object) []byte {
	body, _ := json.Marshal(value, jsontext.AllowInvalidUTF8(true)) // Strings and bytes then always encode.
	return body
}

func keyObject(key string) object { return object{"key": []byte(key), "key_encoding": "base64"} }

func inURL(key string) string { return base64.RawURLEncoding.EncodeToString([]byte(key)) }

// queryOf returns the query of a request whose keys are encoded by inURL. It omits the pairs with an empty value.
func queryOf(pairs ...string) url.Values {
	query := url.Values{"enc": {"b64url"}}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			query.Set(pairs[i], pairs[i+1])
		}
	}
	return query
}

// flag returns the value of a boolean parameter for queryOf.
func flag(isSet bool) string {
	if isSet {
		return "true"
	}
	return ""
}

// duration rounds up to milliseconds. The API rejects Go's own format, such as 1m30s.
func duration(d time.Duration) string {
	return strconv.FormatInt(d.Milliseconds()+min(1, int64(d%time.Millisecond)), 10) + "ms"
}
