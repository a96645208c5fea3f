package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// IssueCertificate signs a certificate for a service. It needs no leader, and writes nothing. The error is
// [fault.ErrConflict] if this node can't sign.
func (n *Node) IssueCertificate(ctx context.Context, caller Caller, r api.CertificateRequest) (issued auth.IssuedCertificate, err error) {
	if n.config.Access == nil || n.config.Access.SignService == nil {
		return issued, fmt.Errorf("%w: identities need a secure cluster: start its nodes with --tls-dir, or try 'muster dev --secure'", fault.ErrConflict)
	}
	if age, known := n.log.Age(); !known || age > maxTokenAge {
		_ = n.catchUp(ctx) // The token may have been revoked. Without a leader, the tokens that this node knows must do.
	}
	service := registry.FoldName(r.Service)
	if err := cmp.Or(registry.ValidateIdentity("service", service), n.authorize(caller, auth.UseIdentity, service), n.usable()); err != nil {
		return issued, err
	}
	err = n.Compute(ctx, caller, func(context.Context) error {
		if issued, err = n.config.Access.SignService(service, r.CSR); err != nil && !errors.Is(err, registry.ErrInvalid) {
			return fmt.Errorf("%w: %w", fault.ErrConflict, err)
		}
		return err
	})
	return issued, err
}
