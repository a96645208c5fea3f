package checkpoint

import (
	"bytes"
	"fmt"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

// A checkpoint has a bucket for each table, and one for the header.
// Every value starts with its CRC32C.
const (
	headerBucket = "meta"
	headerKey    = "header"
)

// format is the version of the checkpoint's format. It is the same as fsm.CommandVersion, because a
// new version of the commands stores data that older versions of muster would lose. A node can be
// downgraded until it has applied a command of the new version.
const format = 2

// header is JSON, so that all later versions can read it.
type header struct {
	Format    int `json:"format"`
	MinReader int `json:"min_reader"` // the lowest format whose readers understand the checkpoint
	store.Header
}

func encodeHeader(s store.State) ([]byte, error) {
	return codec.EncodeJSON(header{Format: format, MinReader: max(s.Commands, 1), Header: s.Header()})
}

func decodeHeader(value []byte) (h header, err error) {
	if err := codec.DecodeJSON(value, &h); err != nil {
		return h, fmt.Errorf("%w: header: %w", ErrCorrupt, err)
	}
	if h.MinReader > format {
		return h, fmt.Errorf("%w: file requires format %d, but this binary only supports format %d; upgrade Muster",
			ErrNewerFormat, h.MinReader, format)
	}
	return h, nil
}

// load reads the state from the file. The argument empty is an empty state, which says what tables
// there are.
func load(tx *bbolt.Tx, empty store.State, loader store.RecordLoader) (s store.State, headerValue []byte, err error) {
	meta := tx.Bucket([]byte(headerBucket))
	if meta == nil {
		return s, nil, fmt.Errorf("%w: bucket %q is missing", ErrCorrupt, headerBucket)
	}
	headerValue = bytes.Clone(meta.Get([]byte(headerKey)))
	h, err := decodeHeader(headerValue)
	if err != nil {
		return s, nil, err
	}

	corrupt := ErrCorrupt
	for t := range empty.Tables() {
		bucket := tx.Bucket([]byte(t.Name))
		if bucket == nil {
			// A missing bucket is not yet an error, because the table may be newer than the file.
			// If records were lost, the hash reveals it, and the error then names the bucket.
			corrupt = fmt.Errorf("%w: bucket %q is missing", corrupt, t.Name)
			continue
		}
		err := bucket.ForEach(func(key, stored []byte) error {
			value, err := codec.VerifyChecksum(stored)
			if err != nil {
				return err
			}
			return loader.Add(t.Kind, key, value)
		})
		if err != nil {
			return s, nil, fmt.Errorf("%w: %w", corrupt, err)
		}
	}
	if s, err = loader.Finish(h.Header); err != nil {
		return s, nil, fmt.Errorf("%w: %w", corrupt, err)
	}
	return s, headerValue, nil
}
