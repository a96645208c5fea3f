package node

import (
	"context"
	"crypto/sha256"

	"github.com/musterhq/muster/store/catalog"
)

// Encoder builds a response within [Node.Compute]. It must reserve the memory of the response with
// [Caller.Reserve], because only it can stop before a large response is complete.
type Encoder func(context.Context) ([]byte, error)

// ShareList returns the result of encode, which may read the whole view. A change wakes all long
// polls at once, so callers share one result if they have the same state, the same query and the
// same read permissions. An error is not shared.
//
// The query must identify everything else that the result depends on, such as the route and the
// parameters. A result that depends on the clock, or on the caller's address or other permissions,
// can't be shared. Only one of the callers runs encode, so it may check no permission but those of
// [Node.readScope]. The caller reserves the bytes until its request ends, and must not change them.
func (v View) ShareList(ctx context.Context, query string, encode Encoder) ([]byte, error) {
	return v.share(ctx, v.state, v.node.readScope(v.caller)+"\n"+query, encode)
}

// ShareService is like [View.ShareList] for a result that depends on only one service, which must
// come from this view. All callers that may read the service share the result until the service
// changes, so it must not depend on their permissions.
func (v View) ShareService(ctx context.Context, s *catalog.Service, query string, encode Encoder) ([]byte, error) {
	return v.share(ctx, s, query, encode)
}

// encodingCache is a version of the state or of a service.
type encodingCache interface {
	EncodedAs(catalog.EncodingKey, func() ([]byte, error)) (*catalog.Encoding, error)
}

func (v View) share(ctx context.Context, cache encodingCache, query string, encode Encoder) ([]byte, error) {
	key := catalog.EncodingKey{Kind: "response", Query: sha256.Sum256([]byte(query))}
	var shared *catalog.Encoding
	reserved := false

	// The caller waits for the CPUs before it takes its turn to encode. In the other order, the long
	// queue of one client would delay all clients with the same query.
	err := v.node.Compute(ctx, v.caller, func(ctx context.Context) (err error) {
		shared, err = cache.EncodedAs(key, func() ([]byte, error) {
			reserved = true
			return encode(ctx)
		})
		return err
	})
	if err != nil {
		return nil, err
	}
	if !reserved {
		err = v.caller.Reserve(shared, len(shared.Data))
	}
	return shared.Data, err
}
