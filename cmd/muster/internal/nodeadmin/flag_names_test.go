package nodeadmin

import (
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server"
)

func TestEachFlagNameSetsItsField(t *testing.T) {
	for field, name := range FlagNames() {
		var c server.Config
		flags := pflag.NewFlagSet("server", pflag.ContinueOnError)
		addServerFlags(flags, &c)
		value := reflect.ValueOf(&c).Elem().FieldByName(field)
		before := value.Interface()

		// Each flag accepts one of these values.
		for _, text := range []string{"7", "7s", "true"} {
			if flags.Set(strings.TrimPrefix(name, "--"), text) == nil {
				break
			}
		}
		if reflect.DeepEqual(value.Interface(), before) {
			t.Errorf("%s did not change Config.%s", name, field)
		}
	}
}
