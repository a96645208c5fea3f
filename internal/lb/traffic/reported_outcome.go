package traffic

import (
	"github.com/musterhq/muster/api"
)

// Outcome says how a try counts in the reports. The zero value means that it says nothing about the
// service, for example because it was canceled.
type Outcome struct {
	Result api.Result

	// Cause describes a failure. Everybody who may read the service sees it. So it is never the
	// text of an error, which can have the address of the caller or parts of a request.
	Cause string
}
