package http

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	nethttp "net/http"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/api/strictjson"
)

// typeForm is the content type that curl sends by default. It is safe to accept, because
// [handler.checkRequest] refuses the forms that a browser sends from another site.
const typeForm = "application/x-www-form-urlencoded"

// decodeBody decodes the body, which must be a single JSON object without unknown or duplicate
// fields. The type of v limits how deep the body is nested.
func (h *handler) decodeBody(w *response, r *nethttp.Request, v any) error {
	if err := checkContentType(r, api.TypeJSON, isJSON); err != nil {
		return err
	}
	body, err := w.readBody(r)
	switch {
	case err != nil:
		return err
	case len(body) <= smallBody:
		return strictjson.Decode(body, v)
	default:
		return h.node.Compute(r.Context(), w.caller, func(context.Context) error {
			return strictjson.Decode(body, v)
		})
	}
}

func isJSON(mediaType string) bool {
	if mediaType == api.TypeJSON {
		return true
	}
	return strings.HasPrefix(mediaType, "application/") && strings.HasSuffix(mediaType, "+json")
}

// decodeOptionalBody is like decodeBody, but leaves v as it is if the request has no body.
func (h *handler) decodeOptionalBody(w *response, r *nethttp.Request, v any) error {
	if r.ContentLength == 0 {
		return nil
	}
	return h.decodeBody(w, r, v)
}

// checkContentType returns an error if the body is compressed or has another content type than
// expected. It accepts requests without a type, and [typeForm].
func checkContentType(r *nethttp.Request, expected string, accept func(mediaType string) bool) error {
	encoding := r.Header.Get("Content-Encoding")
	if encoding != "" && !strings.EqualFold(encoding, "identity") {
		return api.NewProblem(api.CodeUnsupportedMediaType,
			fmt.Sprintf("Content-Encoding %q is not supported; send the body uncompressed", encoding))
	}

	contentType := r.Header.Get("Content-Type")
	if contentType == "" {
		return nil
	}
	mediaType, _, err := mime.ParseMediaType(contentType)
	supported := mediaType == typeForm || accept(mediaType)
	if err == nil && supported {
		return nil
	}
	return api.NewProblem(api.CodeUnsupportedMediaType,
		fmt.Sprintf("Content-Type %q is not supported; send %s", contentType, expected))
}

func (w *response) readBody(r *nethttp.Request) ([]byte, error) {
	body, err := io.ReadAll(r.Body)
	if tooMuch, ok := errors.AsType[*nethttp.MaxBytesError](err); ok {
		return nil, tooLarge(tooMuch.Limit)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		w.slowClient = true
		return nil, fmt.Errorf("%w (limit=slow_client): request body was not received within %s",
			fault.ErrTimeout, requestTimeout)
	case err != nil:
		return nil, invalid("body", "read failed after %d bytes: %v", len(body), err)
	case len(bytes.TrimSpace(body)) == 0:
		return nil, invalid("body", "is empty; it must be a JSON object")
	case !utf8.Valid(body):
		return nil, invalid("body", "must be valid UTF-8")
	}
	return body, nil
}
