package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/musterhq/muster/internal/fault"
)

var (
	// ErrUnreachable means that there was no connection to send a call on. Nothing was done.
	ErrUnreachable = errors.New("can't be reached")

	// ErrNoAnswer means that a call was sent and no complete answer came. The other node may have handled the call.
	ErrNoAnswer = errors.New("no answer")
)

// Call sends a request of up to 4 MiB to a node, and returns the answer of its [Handler]. After [fault.ErrNotLeader] and
// [ErrUnreachable] nothing was done. After [ErrNoAnswer] the other node may have handled the call. Any other error is that
// of the handler.
func (p *Port) Call(ctx context.Context, to Address, name string, request []byte) ([]byte, error) {
	body, err := p.Stream(ctx, to, name, request)
	if err != nil {
		return nil, err
	}
	return readAnswer(body, to)
}

// CallLocal calls a handler of this node, without a connection.
func (p *Port) CallLocal(ctx context.Context, name string, request []byte) ([]byte, error) {
	if handler := p.handlers[name]; handler != nil {
		return handler(ctx, request)
	}
	return nil, fmt.Errorf("no such call between nodes: %s", name)
}

// Stream is like [Port.Call], for the answer of a [StreamHandler], which has any length. The caller must close it.
func (p *Port) Stream(ctx context.Context, to Address, name string, request []byte) (io.ReadCloser, error) {
	if len(request) > maxRequest {
		return nil, fmt.Errorf("call node %s: the request has %d bytes, and the limit is %d",
			to.HostPort, len(request), maxRequest)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+to.HostPort+pathPrefix+name, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	r.Header.Set(headerCluster, p.config.ClusterID())
	r.Header.Set(headerTo, to.RaftID)
	response, err := p.client.Do(r)
	switch {
	case errors.Is(err, ErrUnreachable):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("call node %s: %w: %w", to.HostPort, ErrNoAnswer, err)
	case response.StatusCode == http.StatusOK:
		return response.Body, nil
	}
	answer, err := readAnswer(response.Body, to)
	switch {
	case err != nil:
		return nil, err
	case response.StatusCode == http.StatusMisdirectedRequest:
		return nil, fault.ErrNotLeader
	}
	return nil, decodeError(answer)
}

// readAnswer reads and closes the body of a response.
func readAnswer(body io.ReadCloser, from Address) ([]byte, error) {
	defer body.Close()
	answer, err := io.ReadAll(io.LimitReader(body, maxAnswer+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("call node %s: %w: %w", from.HostPort, ErrNoAnswer, err)
	case len(answer) > maxAnswer:
		return nil, fmt.Errorf("call node %s: %w that can be read: it has more than %d bytes", from.HostPort, ErrNoAnswer, maxAnswer)
	}
	return answer, nil
}
