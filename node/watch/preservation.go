package watch

import (
	"fmt"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/store/catalog"
)

// PreservationOf returns why instances of a service are preserved, or nil if none is.
func PreservationOf(s *catalog.Service) *api.Preservation {
	if s.Preserved() == 0 {
		return nil
	}
	for i := range s.Instances() {
		for _, c := range i.Checks {
			if c.Preserved && i.Preserved() {
				return &api.Preservation{Reason: fmt.Sprintf("%d of %d instances in discovery are kept, such as %s: %s",
					s.Preserved(), s.Healthy(), i.ID, c.Output)}
			}
		}
	}
	return nil
}
