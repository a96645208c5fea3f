package apiclient

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// SaveSnapshot requests a snapshot of the whole state and calls save to read it. It tries another
// node only if the first one does not respond at all. It fails if a read waits for idleTimeout. For
// stale, see [api.ParamStale].
//
// The caller must verify the checksums of the snapshot, because the connection can end early
// without an error.
func SaveSnapshot(
	ctx context.Context, c *Client, stale bool, idleTimeout time.Duration, save func(snapshot io.Reader) error,
) error {
	call := saveRequest(stale)
	nodes, err := c.readyNodeFirst(ctx, call)
	if err != nil {
		return err
	}
	var saveErr error // The call is not hedged, so its tries never overlap.
	try := func(ctx context.Context, node *endpoint) (untypedResponse, error) {
		ctx, idle := newIdleTimer(ctx, call.timeout)
		defer idle.stop()
		_, err := c.roundTrip(ctx, node.url, call, func(response *http.Response) error {
			saveErr = save(readerFunc(func(b []byte) (int, error) {
				idle.reset(idleTimeout)
				defer idle.pause() // The caller may wait for the reader of a pipe, which is no fault of the node.
				n, err := response.Body.Read(b)
				if err != nil && !errors.Is(err, io.EOF) {
					err = noResponse(ctx, node.url, call, err)
				}
				return n, err
			}))
			return nil // The node has responded, so do not try another one.
		})
		return untypedResponse{}, err
	}
	if _, _, err := tryNodes(ctx, c, call, nodes, try); err != nil {
		return err
	}
	return saveErr
}

func saveRequest(stale bool) request {
	call := read(api.PathSnapshot, nil).throughLeader()
	call.accept = api.TypeSnapshot
	call.hedgeDelay = 0
	if stale {
		call.query = url.Values{api.ParamStale: {"true"}}
	}
	return call
}

// RestoreSnapshot replaces the state of the cluster with a snapshot of the given size. An upload
// without progress for idleTimeout fails. For tokens, see [api.ParamTokens]; it may be empty.
func RestoreSnapshot(
	ctx context.Context, c *Client, tokens string, idleTimeout time.Duration, snapshot io.ReaderAt, size int64,
) (Response[api.RestoreResponse], error) {
	call := untyped(Call[api.RestoreResponse]{restoreRequest(tokens)})
	call.snapshotSize = size
	nodes, err := c.readyNodeFirst(ctx, call)
	if err != nil {
		return Response[api.RestoreResponse]{}, err
	}
	try := func(ctx context.Context, node *endpoint) (untypedResponse, error) {
		ctx, idle := newIdleTimer(ctx, idleTimeout)
		defer idle.stop()
		upload := io.NewSectionReader(snapshot, 0, size)
		call.snapshot = readerFunc(func(b []byte) (int, error) {
			n, err := upload.Read(b)
			idle.reset(idleTimeout)
			if err != nil {
				idle.reset(call.timeout) // The upload is complete; the restore begins.
			}
			return n, err
		})
		return exchange(ctx, c, node.url, call)
	}
	response, _, err := tryNodes(ctx, c, call, nodes, try)
	return typed[api.RestoreResponse](response), err
}

func restoreRequest(tokens string) request {
	call := writeWithoutKey(http.MethodPut, api.PathSnapshot, nil)
	call.query = queryOf(map[string]string{api.ParamTokens: tokens})
	call.timeout = restoreTimeout
	return call
}

// idleTimer cancels a context after a time without progress, with [fault.ErrTimeout] as the cause.
type idleTimer struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
}

func newIdleTimer(ctx context.Context, timeout time.Duration) (context.Context, *idleTimer) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, &idleTimer{timer: time.AfterFunc(timeout, func() { cancel(fault.ErrTimeout) }), cancel: cancel}
}

func (t *idleTimer) reset(timeout time.Duration) { t.timer.Reset(timeout) }

// pause stops the timer until the next reset.
func (t *idleTimer) pause() { t.timer.Stop() }

func (t *idleTimer) stop() {
	t.timer.Stop()
	t.cancel(nil)
}

type readerFunc func(b []byte) (int, error)

func (read readerFunc) Read(b []byte) (int, error) { return read(b) }
