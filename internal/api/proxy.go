package api

import (
	"errors"
	"fmt"
	"net/http"
)

// nameProxy adds the proxy of a request to its error, unless a node has sent the error. The proxy usually comes from the
// environment, so the user may not know of it and would look for the fault at the node.
func (c *Client) nameProxy(r *http.Request, err error) error {
	if problem, _ := errors.AsType[*Problem](err); c.base == nil || c.base.Proxy == nil || problem != nil && problem.Code != "" {
		return err
	}
	proxy, _ := c.base.Proxy(r)
	if proxy == nil {
		return err
	}
	// The URL of the proxy may contain a password.
	return fmt.Errorf("through the proxy %s (see HTTP_PROXY, HTTPS_PROXY and NO_PROXY): %w", proxy.Host, err)
}
