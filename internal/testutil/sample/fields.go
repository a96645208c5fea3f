package sample

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/registry"
)

// The tests whose names begin with TestEveryField walk the fields that this file finds by reflection. They treat a new
// field as one that clients set, unless one of the following lists has it. An entry covers all fields within it.
var (
	setByRegistry = []string{
		"Instance.Status",
		"Instance.Expired",
		"Instance.Reported",
		"Instance.Maintenance",
		"Instance.FailingHostCheck",
		"Instance.StatusSince",
		"Instance.CreateIndex",
		"Instance.ModifyIndex",
		"Instance.Incarnation",
		"Instance.LeaseIndex",
		"Instance.ReportedBy",
		"Instance.MaintenanceBy",
		"Instance.Superseded",
		"Instance.Lease.ExpiredAt",
		"Instance.Checks[].Status",
		"Instance.Checks[].Output",
		"Instance.Checks[].Reason",
		"Instance.Checks[].HoldTime",
		"Instance.Checks[].Preserved",
		"Instance.Checks[].ChangedAt",
		"Instance.Checks[].LeaseIndex",
		"Policy.ModifyIndex",
		"Policy.SplitSince",
		"Policy.Rollouts",
	}

	// onlyForConsul has the fields that only clients of Consul's API set.
	onlyForConsul = []string{"Instance.Consul", "Instance.Checks[].Consul"}

	// outsideDocument has the fields that clients set, but that do not describe the instance.
	outsideDocument = []string{"Instance.DisplayName", "Instance.RegistrationID"}

	// derived has the fields that follow from others and are not stored. The tests leave them out.
	derived = []string{"Instance.ConsulAPI"}
)

// exampleValues returns a value for each field for which [nextValue] finds no valid one. Each call
// returns new memory, because tests overwrite what a field points to.
func exampleValues() map[string]any {
	return map[string]any{
		"Instance.DisplayName":     "Payments",
		"Instance.Checks[].Type":   registry.CheckGRPC,
		"Instance.Checks[].Method": "HEAD",
		"Instance.Checks[].Reason": registry.ReasonTimeout,
		"Policy.AutoRollout":       new(registry.Duration(registry.DefaultRolloutDuration)),
	}
}

// Field is a field of a [registry.Instance] or a [registry.Policy], at any depth, that has no fields of its own.
type Field[T any] struct {
	Path     string // such as "Instance.Checks[].Port"
	JSONPath string // such as "checks[].port"; empty if JSON leaves the field out
	reflect.StructField

	// Base and Changed differ only in this field, which is not zero in Changed. They share no memory.
	Base, Changed *T

	// Invalid is the error of Validate for Changed, if no valid value was found.
	Invalid error

	indexes []int // of the struct fields that lead to this one
}

// SetByRegistry reports whether the registry sets the field, and ignores what a client sends.
func (f Field[T]) SetByRegistry() bool { return f.Within(setByRegistry...) }

// OnlyForConsul reports whether only clients of Consul's API set the field.
func (f Field[T]) OnlyForConsul() bool { return f.Within(onlyForConsul...) }

// SetByNativeAPI reports whether clients of Muster's own API set the field.
func (f Field[T]) SetByNativeAPI() bool { return !f.SetByRegistry() && !f.OnlyForConsul() }

// InDocument reports whether another value of the field makes another document; see
// [registry.Instance.SameRegistration].
func (f Field[T]) InDocument() bool { return !f.SetByRegistry() && !f.Within(outsideDocument...) }

// Within reports whether the field has one of the paths, or is a part of a field that has.
func (f Field[T]) Within(paths ...string) bool {
	return slices.ContainsFunc(paths, func(path string) bool {
		rest, ok := strings.CutPrefix(f.Path, path)
		return ok && (rest == "" || strings.ContainsAny(rest[:1], ".["))
	})
}

// In returns the field in v, so that it can be read or set. It follows the first element of each list. If a pointer on
// the way is nil or a list is empty, In adds a zero value there.
func (f Field[T]) In(v *T) reflect.Value {
	at := reflect.ValueOf(v)
	for _, index := range f.indexes {
		at = enter(at).Field(index)
	}
	return at
}

// enter returns the struct that v is, points to, or has as its first element.
func enter(v reflect.Value) reflect.Value {
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		return enter(v.Elem())
	case reflect.Slice:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		return enter(v.Index(0))
	default:
		return v
	}
}

// SameIn reports whether the field has the same value in a and b. It can change both, like [Field.In].
func (f Field[T]) SameIn(a, b *T) bool {
	return reflect.DeepEqual(f.In(a).Interface(), f.In(b).Interface())
}

// Alone returns a value in which only this field is set, to its value in Changed.
func (f Field[T]) Alone() *T {
	alone := new(T)
	f.In(alone).Set(f.In(f.Changed))
	return alone
}

// InstanceFields returns all fields of an instance, including the fields of its lease, its checks and its other parts.
func InstanceFields() []Field[registry.Instance] {
	withCheck := func(c registry.Check, consul *registry.Consul) func() *registry.Instance {
		return func() *registry.Instance {
			return new(Instance(func(i *registry.Instance) {
				i.RegistrationID = "process"
				i.Lease = &registry.Lease{TTL: registry.Duration(time.Minute)}
				i.Checks = []registry.Check{c}
				i.Consul = consul
			}))
		}
	}

	// Many fields of a check are valid only for some types.
	var bases []func() *registry.Instance
	bases = append(bases, withCheck(CheckOfType(registry.CheckTCP), nil))
	for _, checkType := range registry.CheckTypes() {
		bases = append(bases, withCheck(CheckOfType(checkType), nil))
	}
	bases = append(bases, withCheck(registry.Check{Type: registry.CheckHTTP, TLS: true, ExpectStatus: 200}, nil))
	consulCheck := registry.Check{Type: registry.CheckTCP, Consul: &registry.ConsulCheck{}}
	bases = append(bases, withCheck(consulCheck, &registry.Consul{Host: "host", ID: "p1"}))

	return fieldsWithExamples(bases, func(i *registry.Instance) error {
		return new(i.Normalize()).Validate()
	})
}

// PolicyFields returns all fields of a policy, including the fields of its routes and its other parts.
func PolicyFields() []Field[registry.Policy] {
	base := func() *registry.Policy {
		return &registry.Policy{
			Service: "payments",
			Routes:  []registry.Route{{Prefix: "/prices"}},
			Access:  &registry.Access{Allow: []string{"shop"}},
		}
	}
	return fieldsWithExamples([]func() *registry.Policy{base}, func(p *registry.Policy) error {
		return new(p.Normalize()).Validate()
	})
}

// CheckOfType returns a check of a type with the fields that this type requires.
func CheckOfType(checkType registry.CheckType) registry.Check {
	c := registry.Check{Type: checkType}
	if checkType == registry.CheckTTL {
		c.TTL = registry.Duration(time.Minute)
	}
	return c
}

// fieldsWithExamples returns the fields of T. Each gets the first base that stays valid when the field is changed.
// Each call of a base must return new memory.
func fieldsWithExamples[T any](bases []func() *T, validate func(*T) error) []Field[T] {
	t := reflect.TypeFor[T]()
	fields := fieldsOf(Field[T]{Path: t.Name()}, t)
	for n := range fields {
		f := &fields[n]
		for _, base := range bases {
			f.Base = base()
			f.Changed = base()
			value, ok := exampleValues()[f.Path]
			if !ok {
				value = nextValue(f.In(f.Base)).Interface()
			}
			f.In(f.Changed).Set(reflect.ValueOf(value).Convert(f.Type))
			if f.Invalid = validate(f.Changed); f.Invalid == nil {
				break
			}
		}
	}
	return fields
}

// fieldsOf returns the fields within a parent of type t, or the parent itself if it has none.
func fieldsOf[T any](parent Field[T], t reflect.Type) []Field[T] {
	inner := t
	list := ""
	for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice {
		if inner.Kind() == reflect.Slice {
			list = "[]"
		}
		inner = inner.Elem()
	}
	if inner.Kind() != reflect.Struct {
		return []Field[T]{parent}
	}

	var fields []Field[T]
	for structField := range inner.Fields() {
		f := Field[T]{
			Path:        parent.Path + list + "." + structField.Name,
			StructField: structField,
			indexes:     slices.Concat(parent.indexes, structField.Index),
		}
		if !structField.IsExported() {
			panic(f.Path + " must be exported, because other packages encode it")
		}
		if f.Within(derived...) {
			continue
		}
		switch name, _, _ := strings.Cut(structField.Tag.Get("json"), ","); {
		case name == "-", name == "":
			// JSONPath stays empty.
		case len(parent.indexes) == 0:
			f.JSONPath = name
		case parent.JSONPath != "":
			f.JSONPath = parent.JSONPath + list + "." + name
		}
		fields = append(fields, fieldsOf(f, structField.Type)...)
	}
	return fields
}

// nextValue returns a value that differs a little from v, and is not zero. It does not change v.
func nextValue(v reflect.Value) reflect.Value {
	t := v.Type()
	next := reflect.New(t).Elem()
	switch {
	case t == reflect.TypeFor[registry.Duration]():
		next.SetInt(v.Int() + int64(time.Second))
	case t.Kind() == reflect.String:
		next.SetString(v.String() + "x")
	case t.Kind() == reflect.Bool:
		next.SetBool(true)
	case v.CanInt():
		next.SetInt(v.Int() + 1)
	case v.CanUint():
		next.SetUint(v.Uint() + 1)
	case v.CanFloat():
		next.SetFloat(v.Float() + 1)
	case t.Kind() == reflect.Pointer:
		next.Set(reflect.New(t.Elem()))
		next.Elem().Set(nextValue(next.Elem()))
	case t.Kind() == reflect.Slice:
		next.Set(reflect.Append(next, nextValue(reflect.Zero(t.Elem()))))
	case t.Kind() == reflect.Map:
		next.Set(reflect.MakeMap(t))
		next.SetMapIndex(nextValue(reflect.Zero(t.Key())), nextValue(reflect.Zero(t.Elem())))
	default:
		panic(fmt.Sprintf("add a case for %s to nextValue in internal/testutil/sample/fields.go", t))
	}
	return next
}
