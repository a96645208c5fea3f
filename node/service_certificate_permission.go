package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// IssueCertificate signs a certificate for a service. It needs no leader, and writes nothing. The
// error is [fault.ErrConflict] if this node can't sign.
func (n *Node) IssueCertificate(
	ctx context.Context, caller Caller, r api.CertificateRequest,
) (issued auth.IssuedCertificate, err error) {
	if n.config.Access == nil || n.config.Access.SignService == nil {
		return issued, fmt.Errorf("%w: service identities require a cluster with TLS enabled; "+
			"configure tls-dir on every node, or see 'muster help dev' for a local test cluster",
			fault.ErrConflict)
	}
	if age, known := n.log.Age(); !known || age > maxTokenAge {
		// The caller's token may have been revoked. The error is ignored, because certificates must
		// also be renewed without a leader. The node then relies on the tokens that it knows.
		_ = n.catchUp(ctx)
	}

	service := registry.FoldName(r.Service)
	if err := registry.ValidateIdentity("service", service); err != nil {
		return issued, err
	}
	if err := n.authorize(caller, auth.UseIdentity, service); err != nil {
		return issued, err
	}
	if err := n.usable(); err != nil {
		return issued, err
	}

	err = n.Compute(ctx, caller, func(context.Context) error {
		issued, err = n.config.Access.SignService(service, r.CSR)
		if err != nil && !errors.Is(err, registry.ErrInvalid) {
			return fmt.Errorf("%w: %w", fault.ErrConflict, err)
		}
		return err
	})
	return issued, err
}
