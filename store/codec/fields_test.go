package codec_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

var withoutDerivedFields = cmpopts.IgnoreFields(registry.Instance{}, "ConsulAPI")

// Each field is encoded alone. If it shares its number with another field, it comes back in that field.
func TestEveryFieldIsEncoded(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		got, err := codec.DecodeInstance(codec.AppendInstance(nil, f.Alone()))
		if err != nil || !cmp.Equal(got, f.Alone(), withoutDerivedFields) {
			t.Errorf("%s is lost in the encoding (error: %v): give it an unused number in store/codec/instance.go",
				f.Path, err)
		}
	}

	for _, f := range sample.PolicyFields() {
		encoded := codec.Append(nil, func(c *codec.Coder) { codec.PolicyFields(c, f.Alone()) })
		got := new(registry.Policy)
		err := codec.Decode(encoded, func(c *codec.Coder) { codec.PolicyFields(c, got) })
		if err != nil || !cmp.Equal(got, f.Alone(), cmpopts.EquateEmpty()) {
			t.Errorf("%s is lost in the encoding (error: %v): give it an unused number in store/codec/policy.go",
				f.Path, err)
		}
	}
}

func TestEveryFieldOfTheDocumentIsInTheDigest(t *testing.T) {
	for _, f := range sample.InstanceFields() {
		if f.OnlyForConsul() {
			continue // Only clients of the native API use digests.
		}
		switch same := codec.Digest(f.Base) == codec.Digest(f.Changed); {
		case same && f.InDocument():
			t.Errorf("%s is not in the digest: encode it in documentFields in store/codec/instance.go", f.Path)
		case !same && !f.InDocument():
			t.Errorf("%s is in the digest, but no part of the document: in store/codec/instance.go, "+
				"encode it in instanceFields, or only if withResults is set", f.Path)
		}
	}
}
