package consul

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// list collects the elements of a response that match the filter of a call.
type list struct {
	call     *call
	ctx      context.Context
	elements []element
	err      error // the first error; no elements are added after it
}

type element struct {
	key     string
	encoded []byte
}

// failed reports whether the response has become too large, or has taken too long.
func (l *list) failed() bool {
	if l.err == nil {
		l.err = context.Cause(l.ctx)
	}
	return l.err != nil
}

// from yields instances until the list has failed.
func (l *list) from(instances iter.Seq[*registry.Instance]) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		instances(func(i *registry.Instance) bool { return !l.failed() && yield(i) })
	}
}

// add adds an element if it matches the filter. The keys give the order. A response repeats hosts
// and tags, so it can be much larger than the state. Therefore the memory of each element is
// charged to the caller as it is added.
func (l *list) add(v any, keys ...string) {
	if l.failed() || !l.call.filter.matches(v) {
		return
	}
	e := element{key: strings.Join(keys, "\x00"), encoded: encode(v)}
	l.elements = append(l.elements, e)
	l.err = l.call.caller.Reserve(nil, len(e.encoded))
}

// array returns the elements as a JSON array.
func (l *list) array() []byte {
	return l.join('[', ']', func(element) []byte { return nil })
}

// object returns the elements as a JSON object. Each must have one key, which is its name.
func (l *list) object() []byte {
	return l.join('{', '}', func(e element) []byte { return append(encode(e.key), ':') })
}

func (l *list) join(open, end byte, prefix func(element) []byte) []byte {
	if l.err != nil {
		return nil
	}
	slices.SortStableFunc(l.elements, func(a, b element) int { return strings.Compare(a.key, b.key) })

	size := 2 // the brackets
	for _, e := range l.elements {
		size += len(e.encoded) + 1
	}

	b := make([]byte, 0, size)
	b = append(b, open)
	for n, e := range l.elements {
		if n > 0 {
			b = append(b, ',')
		}
		b = append(b, prefix(e)...)
		b = append(b, e.encoded...)
	}
	return append(b, end)
}

// encoder returns a function that calls build with an empty list, and returns the resulting JSON.
func (c *call) encoder(build func(*list) []byte) node.Encoder {
	return func(ctx context.Context) ([]byte, error) {
		l := &list{call: c, ctx: ctx}
		body := build(l)
		return body, l.err
	}
}

// serveList responds with a list that no other call shares.
func (c *call) serveList(build func(*list) []byte) (Response, error) {
	var body []byte
	err := c.compute(func(ctx context.Context) (err error) {
		body, err = c.encoder(build)(ctx)
		return err
	})
	return jsonResponse(body), err
}

// serveAll responds to a blocking query about all services with a list of elements of type T. Calls
// with the same query and the same read permissions share the response. build must use the hosts
// that it is given, because [node.View.Hosts] may return newer members than the key stands for.
func serveAll[T any](c *call, build func(*list, node.View, node.Hosts) []byte) (Response, error) {
	if err := takeFilter[T](c); err != nil {
		return Response{}, err
	}
	view, err := c.readAll()
	if err != nil {
		return Response{}, err
	}

	hosts := view.Hosts()
	encoder := c.encoder(func(l *list) []byte { return build(l, view, hosts) })
	body, err := view.ShareList(c.request.Context(), c.responseKey(c.argument, hosts), encoder)
	return jsonResponse(body), err
}

// responseKey returns the key under which calls share a response. It covers what the response
// depends on besides the state and the permissions: the route, its argument, the parameters and the
// hosts.
func (c *call) responseKey(argument string, hosts node.Hosts) string {
	p := c.params
	return fmt.Sprintf("consul %s %q %d %q %q %q %q",
		c.route, argument, hosts.Version(), p["passing"], p["tag"], p["node-meta"], p["filter"])
}
