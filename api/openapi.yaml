openapi: 3.1.0
info:
  title: Muster
  version: 0.1.0
  summary: The HTTP API of Muster, a service registry.
  description: |
    Every node of a cluster handles every call. [API concepts](api-concepts.md) explains the guarantees, with examples. This document leaves
    out [Consul's API](consul.md), and the [dashboard](dashboard.md) at `/ui/`, to which `/` and `/ui` redirect. Links are
    relative to `docs/reference` in Muster's source.

    - Bodies are JSON in UTF-8 with names in `snake_case`. `Content-Type` is `application/json`, another `application/...+json`, or absent;
      the type of `curl -d` is accepted too. Compressed bodies are refused.
    - Requests are parsed strictly. An unknown field or parameter (`Port` is not `port`), a duplicate field, an empty or wrongly repeated
      parameter, and text after the JSON object are `invalid_request`. A field that is `null` counts as missing.
    - Later versions may add fields to responses, and values to enumerations. Ignore those that you do not know.
    - Limits for the length of a string count its bytes in UTF-8.
    - Every path that has `GET` also has `HEAD`. Paths are never cleaned or redirected.
    - Every request may have the header `Muster-Cluster`. It is listed only for writes, where it matters most.
    - Every response has `Cache-Control: no-store` and `X-Content-Type-Options: nosniff`.
    - An insecure cluster needs no credentials. A [secure cluster](../guides/security.md) has HTTPS, and each call needs credentials with
      the permission that its description names.
  license: {name: Apache License 2.0, identifier: Apache-2.0}
servers:
  - url: ..
    description: The node that has served this document. The URL is relative, so it keeps the path prefix of a proxy.
  - url: http://127.0.0.1:7300
    description: The first node of `muster dev`.
security:
  - token: []
  - operatorCertificate: []
  - {}
tags:
  - {name: discovery, description: Find services and their instances.}
  - {name: instances, description: Register instances and keep them up to date.}
  - {name: watches, description: Follow changes as a stream of events.}
  - {name: policies, description: 'Shares of versions, timeouts and retries for the calls to a service.'}
  - {name: activity, description: 'What has changed, and who calls and watches a service.'}
  - {name: cluster, description: Inspect and change the cluster itself.}
  - {name: tokens, description: Tokens and permissions in a secure cluster.}
  - {name: identity, description: 'Certificates of services, and who has connected to a service.'}
  - {name: node, description: 'Probes, metrics and the OpenAPI document.'}

paths:
  /v1/services:
    get:
      operationId: listServices
      tags: [discovery]
      summary: List the services
      description: >-
        Counts the matching instances of each service that the caller may read. Services without one are left out. Permission: any token.
      parameters:
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The services.
          headers: &readHeaders
            Muster-Node: {$ref: '#/components/headers/Muster-Node'}
            Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
            Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
            Muster-Index: {$ref: '#/components/headers/Muster-Index'}
            Muster-Age: {$ref: '#/components/headers/Muster-Age'}
          content: {application/json: {schema: {$ref: '#/components/schemas/ServiceList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: discover
      tags: [discovery]
      summary: Find the instances of a service
      description: 'By default, returns the instances that are healthy and not in maintenance. Permission: `read` on the service.'
      parameters:
        - $ref: '#/components/parameters/status'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The matching instances. The list may be empty.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/ServiceInstances'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`service_not_found`: the service has no instance at all.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: register
      tags: [instances]
      summary: Register an instance
      description: >-
        Like `PUT /v1/services/{service}/instances/{id}`, but the id is in the body, and is optional.
        Permission: `write` on the service, and
        `checks` for checks other than those of type `ttl`.
      parameters:
        - $ref: '#/components/parameters/again'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Registration'}}}
      responses:
        '200': {$ref: '#/components/responses/Replaced'}
        '201': {$ref: '#/components/responses/Created'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    get:
      operationId: getInstance
      tags: [discovery]
      summary: Get an instance
      description: 'Returns an instance with any status. Permission: `read` on the service.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The instance.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        default: {$ref: '#/components/responses/Problem'}
    put:
      operationId: registerAs
      tags: [instances]
      summary: Register an instance with an id
      description: >-
        Creates or replaces the instance, and renews its lease. The same document again changes nothing, not even `modify_index`. Replacing
        keeps `maintenance` and `create_index`. It also keeps `reported` and the results of the checks whose target stays, unless the
        address or the port changes, or the lease has expired: then they describe another process. A report that was sent with a
        `registration_id` also ends when the instance is registered with another one. Permission: `write` on the service, and
        `checks` for checks other than those of type `ttl`.
      parameters:
        - $ref: '#/components/parameters/again'
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Registration'}}}
      responses:
        '200': {$ref: '#/components/responses/Replaced'}
        '201': {$ref: '#/components/responses/Created'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}
    delete:
      operationId: deregister
      tags: [instances]
      summary: Deregister an instance
      description: 'Permission: `write` on the service.'
      parameters:
        - name: drain
          in: query
          description: >-
            After the deregistration, wait up to this time until all [acknowledging watches](api-concepts.md#acknowledging) of the service,
            on all nodes, have confirmed it. More than `0s`, and at most `1m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - name: registration_id
          in: query
          schema: {$ref: '#/components/schemas/RegistrationID'}
          description: Fail with `superseded` if the instance has another one.
        - name: exit_status
          in: query
          schema: {type: integer, minimum: 0, maximum: 255}
          description: >-
            The process has exited with this status, although nobody has told it to stop. The history shows that with the rule `exited`,
            or with `start_failed` if the instance never was healthy.
        - name: exit_signal
          in: query
          schema: {$ref: '#/components/schemas/Signal'}
          description: Instead of `exit_status`, if a signal has terminated the process.
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The instance is deregistered, even if some watches have not confirmed it.
          headers: &headers
            Muster-Node: {$ref: '#/components/headers/Muster-Node'}
            Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
            Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
            Muster-Index: {$ref: '#/components/headers/Muster-Index'}
          content: {application/json: {schema: {$ref: '#/components/schemas/DeregisterResponse'}}}
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/failed-starts:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: reportFailedStart
      tags: [instances]
      summary: Report a process that has exited before it was registered
      description: >-
        Adds a transition with the rule `start_failed` to the [history](history.md). It changes no instance, not even one with the same
        id. `muster run` sends it. Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/FailedStart'}}}
      responses:
        '200':
          description: The exit is recorded.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/FailedStartResponse'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/health:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    put:
      operationId: reportHealth
      tags: [instances]
      summary: Report the health of an instance or of a check
      description: |
        A report that changes only the output is stored and changes no index. A status that is reported for a check lasts until the nodes
        get a different result.

        A report restarts the TTL of a `ttl` check, with the [guarantees of a heartbeat](api-concepts.md#leases-and-heartbeats). If it has
        the same status and output as the check, and no idempotency key, it is not written to the log. Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/HealthReport'}}}
      responses:
        '200':
          description: The instance after the report.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`instance_not_found` or `check_not_found`.'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/maintenance:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    put:
      operationId: setMaintenance
      tags: [instances]
      summary: Start or end a maintenance
      description: |
        An instance in maintenance stays registered, but discovery leaves it out.

        If the instance is deregistered, by a client or after its lease, its maintenance is retained for 24 hours,
        by the clock of the leader. A registration of the same service and id in this time continues it, and
        `{"enabled": false}` ends it. Retained maintenances are limited to 2 MiB, which is about 10,000 with short reasons. Beyond that,
        the client that has started most of them loses its oldest. Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/MaintenanceRequest'}}}
      responses:
        '200':
          description: The instance. If the call has ended a retained maintenance, all fields but `service` and `id` are empty.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/hosts/{host}/maintenance:
    parameters:
      - name: host
        in: path
        required: true
        description: An IP address or a host name, as the instances have registered it, or the name of a cluster member.
        schema: {type: string}
    put:
      operationId: setHostMaintenance
      tags: [instances]
      summary: Start or end the maintenance of a machine
      description: >-
        Covers all instances at the address, and those that the host has registered through Consul's API. Instances that register later
        are covered too. It lasts until it is ended. An instance with a maintenance of its own keeps that. The call may be repeated.
        Permission: `write` on the service `_hosts`.
      parameters:
        - name: drain
          in: query
          description: >-
            After a start, wait up to this time until all [acknowledging watches](api-concepts.md#acknowledging) of the services on the
            host have confirmed it. More than `0s`, and at most `1m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/MaintenanceRequest'}}}
      responses:
        '200':
          description: The change is made, even if some watches have not confirmed it.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/HostMaintenanceResponse'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/heartbeat:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    post:
      operationId: heartbeat
      tags: [instances]
      summary: Renew the lease of an instance
      description: >-
        A retry is always safe. See [leases and heartbeats](api-concepts.md#leases-and-heartbeats). Permission: `write` on the service.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                registration_id: {$ref: '#/components/schemas/RegistrationID'}
      responses:
        '204':
          description: The lease is renewed, or the instance has none.
          headers: *headers
        '404': {$ref: '#/components/responses/InstanceNotFound'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/heartbeats:
    post:
      operationId: heartbeats
      tags: [instances]
      summary: Renew many leases, and report calls
      description: >-
        [Call reports](api-concepts.md#reporting-calls) count only if the request succeeds. After a request without a response, retry only
        the heartbeats, because the calls could count twice. Without `instances`, the request needs no leader. Permission: `write` on the
        service of each instance.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/HeartbeatRequest'}}}
      responses:
        '200':
          description: Register the instances in `missing` and `differs` again.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/HeartbeatResponse'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/batch:
    post:
      operationId: batch
      tags: [instances]
      summary: Apply several operations, or none of them
      description: 'Permission: for each operation, that of its own route.'
      parameters:
        - $ref: '#/components/parameters/again'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/BatchRequest'}}}
      responses:
        '200':
          description: All operations were applied at one index.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/BatchResponse'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`instance_not_found` or `check_not_found`.'}
        '409': {$ref: '#/components/responses/WriteConflict'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/maintenance:
    get:
      operationId: listMaintenance
      tags: [discovery]
      summary: List the instances in maintenance
      description: >-
        The list that `muster maintenance` prints. Includes deregistered instances whose maintenance is retained. Shows the services that
        the caller may read. Permission: any token.
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The instances, ordered by service and id.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/MaintenanceList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/prometheus/targets:
    get:
      operationId: listPrometheusTargets
      tags: [discovery]
      summary: List instances as targets of Prometheus
      description: >-
        For `http_sd_configs`. The default of `status` is `any`. Shows the services that the caller may read. Permission: any token.
      parameters:
        - name: service
          in: query
          description: Only these services. Needs `read` on each.
          schema: {type: array, items: {$ref: '#/components/schemas/Name'}}
        - $ref: '#/components/parameters/status'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: A group for each instance that has a port.
          headers: *readHeaders
          content:
            application/json:
              schema:
                type: array
                items:
                  type: object
                  required: [targets, labels]
                  properties:
                    targets: {type: array, items: {type: string, examples: ['10.0.0.7:8080']}}
                    labels:
                      type: object
                      additionalProperties: {type: string}
                      description: >-
                        The names begin with `__meta_muster_`: `service`, `id`, `address`, `port`, `zone`, `tags` (as `,a,b,`),
                        `metadata_KEY`, and `health` (`healthy`, `unhealthy`, `unknown` or `maintenance`). In a key, `_` replaces all but
                        letters and digits.
        default: {$ref: '#/components/responses/Problem'}

  /v1/watch:
    get:
      operationId: watch
      tags: [watches]
      summary: Watch services
      description: |
        A stream without a time limit: first the current state, then the changes. Set either `service` or `all`. The default of `status` is
        `any`. See [the protocol](api-concepts.md#watches).

        The header `Accept` chooses one of the two formats; the default is server-sent events, and other types are `invalid_request`.
        Generated clients often wait for the end of a body, so read this one as a stream. Permission: `read` on each named service.
      parameters:
        - name: service
          in: query
          description: The services to watch. They need not exist yet.
          schema: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Name'}}
        - {name: all, in: query, description: 'Watch all services that the caller may read, including new ones.', schema: {type: boolean}}
        - $ref: '#/components/parameters/status'
        - $ref: '#/components/parameters/tag'
        - $ref: '#/components/parameters/zone'
        - $ref: '#/components/parameters/meta'
        - $ref: '#/components/parameters/filter'
        - name: index
          in: query
          description: Resume after the event with this id. Also send the `cluster` that the id is from.
          schema: {$ref: '#/components/schemas/Index'}
        - name: join
          in: query
          description: >-
            Further services to watch. Each begins with a snapshot, even if the watch resumes. They count towards the limit of `service`,
            and follow it in the `position` of an error.
          schema: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/Name'}}
        - name: checksum
          in: query
          description: >-
            End the first set of events with a bookmark that has a [checksum](api-concepts.md#watches). It covers all instances of the
            named services, whatever the other parameters select. Not with `all`.
          schema: {type: boolean}
        - name: Last-Event-ID
          in: header
          description: Like `index`, and takes precedence. Browsers send it when they reconnect.
          schema: {$ref: '#/components/schemas/Index'}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/cluster'
        - name: ack
          in: query
          description: >-
            The client will [acknowledge](api-concepts.md#acknowledging) events. The value names the client in the result of a drain. It
            need not be unique, and must not begin with `node:`. In a secure cluster, `ack` with `all=true` needs `read` on `*`; without a
            token, `ack` is ignored, and there is no `hello`.
          schema: {type: string, maxLength: 128}
        - name: caller
          in: query
          description: The name of the application in the list of watchers.
          schema: {$ref: '#/components/schemas/Name'}
        - {name: transitions, in: query, description: Also send events of type `transitions`., schema: {type: boolean}}
      responses:
        '200':
          description: The stream. An error after its start ends it without a problem document.
          headers: *readHeaders
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/WatchEvent', description: Each line is one event.}
            text/event-stream:
              schema:
                type: string
                description: Server-sent events. Their fields `event`, `id` and `data` are those of `WatchEvent`.
        default: {$ref: '#/components/responses/Problem'}

  /v1/watch/{id}:
    parameters:
      - $ref: '#/components/parameters/watch'
    delete:
      operationId: endWatch
      tags: [watches]
      summary: End an acknowledging watch
      description: >-
        Says that the client no longer uses the data of the watch, so that drains do not wait for it. Permission: a token with the name of
        the one that has opened the watch.
      responses:
        '204':
          description: Drains no longer wait for the watch.
          headers: *headers
        '404': {$ref: '#/components/responses/Problem', description: '`watch_not_found`: the id is wrong.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/watch/{id}/ack:
    parameters:
      - $ref: '#/components/parameters/watch'
    post:
      operationId: acknowledge
      tags: [watches]
      summary: Acknowledge events
      description: >-
        Fails with `timeout` if the node that serves the watch does not respond. Permission: a token with the name of the one that has
        opened the watch.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/AckRequest'}}}
      responses:
        '204':
          description: The acknowledgement is recorded.
          headers: *headers
        '404': {$ref: '#/components/responses/Problem', description: '`watch_not_found`: the watch has ended, or the id is wrong.'}
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the watch has not received this index.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/instances/{id}/history:
    parameters:
      - $ref: '#/components/parameters/service'
      - $ref: '#/components/parameters/id'
    get:
      operationId: getHistory
      tags: [activity]
      summary: List the transitions of an instance
      description: >-
        The [history](api-concepts.md#history) stays for some time after a deregistration. `--public` does not open it.
        Permission: `read` on the service.
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The transitions, the newest first.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/History'}}}
        '404':
          $ref: '#/components/responses/InstanceNotFound'
          description: '`instance_not_found`: the instance does not exist and has no history.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/transitions:
    get:
      operationId: listTransitions
      tags: [activity]
      summary: List the records of the history
      description: >-
        The [history](history.md) of the services that the caller may read, including instances and services that are gone.
        With `index`, it waits for a later transition that matches. `--public` does not open the transitions.
        Permission: any token; `metrics` adds the records of the cluster.
      parameters:
        - {name: service, in: query, description: Only this service. Needs `read` on it., schema: {$ref: '#/components/schemas/Name'}}
        - {name: id, in: query, description: Only instances with this id., schema: {$ref: '#/components/schemas/Name'}}
        - $ref: '#/components/parameters/since'
        - $ref: '#/components/parameters/until'
        - {name: limit, in: query, description: At most this many transitions., schema: {type: integer, minimum: 1, default: 1000}}
        - $ref: '#/components/parameters/index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The transitions, the newest first.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/TransitionList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/history:
    get:
      operationId: listHistoryEvents
      tags: [activity]
      summary: Tell what has happened
      description: >-
        The [history](history.md) of the services that the caller may read, in the sentences of `muster why` and the dashboard. It includes
        each incident that overlaps the period. `--public` does not open it. Permission: any token; `metrics` adds the events of the cluster.
      parameters:
        - {name: service, in: query, description: Only this service. Needs `read` on it., schema: {$ref: '#/components/schemas/Name'}}
        - {name: id, in: query, description: Only instances with this id., schema: {$ref: '#/components/schemas/Name'}}
        - $ref: '#/components/parameters/since'
        - $ref: '#/components/parameters/until'
        - name: after
          in: query
          description: Use only the transitions after this index. With the `index` of the previous response, a client follows the history without gaps or duplicates.
          schema: {type: integer, minimum: 0}
        - name: limit
          in: query
          description: At most this many events. With `since` it applies to each kind, so that routine changes hide no incident.
          schema: {type: integer, minimum: 1, default: 100}
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The events, the newest first.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/HistoryEventList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/watchers:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: listWatchers
      tags: [activity]
      summary: Count the open watches of a service
      description: 'The service need not exist. A watch with `all=true` counts only if it acknowledges. Permission: `read` on the service.'
      responses:
        '200':
          description: The watches on all nodes, by name and node.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/WatcherList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/calls:
    get:
      operationId: listCalls
      tags: [activity]
      summary: List the calls between services
      description: >-
        Adds up the reports within a window. Shows a pair if the caller may read both names, and the totals of a service if the caller
        may read it. Permission: any token.
      parameters:
        - name: window
          in: query
          description: The time before now that the figures cover. At most `5m`, which is the default.
          schema: {$ref: '#/components/schemas/Duration'}
        - name: service
          in: query
          description: Only the calls from and to this service. Needs `read` on it.
          schema: {$ref: '#/components/schemas/Name'}
      responses:
        '200':
          description: The calls, ordered by `from` and `to`.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/CallList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/calls/series:
    get:
      operationId: getCallSeries
      tags: [activity]
      summary: Get the calls to services over time
      description: |
        Calls count only if the token may also read the name in their `from`.

        - A point appears when the callers have had time to report it: 6 s after its end if they report every 5 s, and 61 s after it if they
          report once a minute. Sums of a minute take up to 50 s longer. A late report can still raise a point.
        - A node that knows more than about 1,200 callers of these services is among the `missing_nodes`.
        - A node handles one such request at a time, because one can take up to 30 MB for each node that has reports.

        Permission: `read` on each service.
      parameters:
        - name: service
          in: query
          required: true
          description: The services that were called.
          schema: {type: array, minItems: 1, maxItems: 30, items: {$ref: '#/components/schemas/Name'}}
      responses:
        '200':
          description: The calls of the last five minutes.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/CallSeries'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/policies:
    get:
      operationId: listPolicies
      tags: [policies]
      summary: List the policies
      description: 'Shows the services that the caller may read, also those without instances. Permission: any token.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The policies, ordered by service.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/policies/{service}:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: getPolicy
      tags: [policies]
      summary: Get the policy of a service
      description: 'Permission: `read` on the service.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The policy.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`policy_not_found`.'}
        default: {$ref: '#/components/responses/Problem'}
    put:
      operationId: setPolicy
      tags: [policies]
      summary: Set the policy of a service
      description: >-
        Creates or replaces the whole [policy](policy.md). The service need not exist. The same document again changes nothing, not even
        `modify_index`. Permission: `write` on the service.
      parameters:
        - &policyDrain
          name: drain
          in: query
          description: >-
            Wait up to this time until all [acknowledging watches](api-concepts.md#acknowledging) of the service have confirmed the change.
            More than `0s`, and at most `1m`.
          schema: {$ref: '#/components/schemas/Duration'}
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/If-None-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/Policy'}}}
      responses:
        '200':
          description: The policy is stored, even if some watches have not confirmed it.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/PolicyResponse'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: >-
            `conflict`: the service would have both a split and automatic rollouts, or the split would leave every
            running version at 0.
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}
    delete:
      operationId: deletePolicy
      tags: [policies]
      summary: Delete the policy of a service
      description: >-
        Permission: `write` on the service. The access rules stay if they are enforced, or if the caller is no operator.
        Automatic rollouts stay enabled, and keep their verdicts.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/If-Match'
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The policy is deleted, even if some watches have not confirmed it.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/DeregisterResponse'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`policy_not_found`.'}
        '412': {$ref: '#/components/responses/PreconditionFailed'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: getRollout
      tags: [policies]
      summary: Get the rollout of a version
      description: >-
        The policy field `auto_rollout` enables [rollouts](rollouts.md), and the first healthy instance of a new version
        starts one. Permission: `read` on the service, by a token or a certificate.
      parameters:
        - name: version
          in: query
          description: The `metadata.version`. The default is the version whose rollout started last.
          schema: {type: string}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The rollout.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/Rollout'}}}
        '404': &noRollout
          $ref: '#/components/responses/Problem'
          description: >-
            `policy_not_found`: automatic rollouts are disabled. `rollout_not_found`: the version is new, and has no
            healthy instance.
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}/abort:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: abortRollout
      tags: [policies]
      summary: Reject a version
      description: >-
        Rejects the canary or an accepted version, which then gets calls only if no other version is healthy. Nothing
        changes if it is already rejected. Permission: `write` on the service.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RolloutRequest'}}}
      responses:
        '200':
          description: The version is rejected.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RolloutResponse'}}}
        '404': *noRollout
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: no other accepted version is healthy.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}/promote:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: promoteRollout
      tags: [policies]
      summary: Accept a version
      description: >-
        Accepts the canary or a rejected version at once. Nothing changes if it is already accepted. Permission: `write`
        on the service.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RolloutRequest'}}}
      responses:
        '200':
          description: The version is accepted.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RolloutResponse'}}}
        '404': *noRollout
        default: {$ref: '#/components/responses/Problem'}

  /v1/rollouts/{service}/retry:
    parameters:
      - $ref: '#/components/parameters/service'
    post:
      operationId: retryRollout
      tags: [policies]
      summary: Give a rejected version another rollout
      description: >-
        Forgets a rejected version, so that its rollout starts as soon as it has a healthy instance. Nothing changes if
        it is the canary. Permission: `write` on the service.
      parameters:
        - *policyDrain
        - $ref: '#/components/parameters/Idempotency-Key'
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/RolloutRequest'}}}
      responses:
        '200':
          description: The version is the canary, or new again.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RolloutResponse'}}}
        '404': *noRollout
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the version is accepted.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster:
    get:
      operationId: getCluster
      tags: [cluster]
      summary: Describe the cluster
      description: >-
        All members as this node sees them. It asks each for its status, for half a second at most, and needs no leader. Permission: any
        token.
      parameters:
        - name: addresses
          in: query
          description: Respond with `ClusterAddresses`, and ask no other node. Use it to look for nodes regularly, as the SDK does.
          schema: {type: boolean}
      responses:
        '200':
          description: The cluster, or only its addresses.
          headers: *headers
          content:
            application/json:
              schema:
                anyOf:
                  - $ref: '#/components/schemas/Cluster'
                  - $ref: '#/components/schemas/ClusterAddresses'
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: initCluster
      tags: [cluster]
      summary: Form a new cluster
      description: >-
        Forms a cluster of the nodes that wait for one and have found each other, whatever number of voters they expect. Send it to any of
        them. Permission: `operator`.
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/InitClusterRequest'}}}
      responses:
        '201':
          description: The new cluster.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/InitClusterResponse'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: '`conflict`: the node is a member of a cluster, or one of the nodes has seen another cluster.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/self:
    get:
      operationId: getSelf
      tags: [cluster]
      summary: Describe a node as it sees itself
      description: 'Works at any time. Permission: any token.'
      parameters:
        - $ref: '#/components/parameters/node'
      responses:
        '200':
          description: The node.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Self'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/self/diagnosis:
    get:
      operationId: diagnose
      tags: [cluster]
      summary: Have a node measure its disk and contact the others
      description: >-
        For [`muster doctor`](../guides/monitoring.md#checking-a-cluster). Takes up to 3 s, and needs no leader. Permission: `operator`.
      parameters:
        - $ref: '#/components/parameters/node'
      responses:
        '200':
          description: The results.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Diagnosis'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/events:
    get:
      operationId: listClusterEvents
      tags: [cluster]
      summary: List the events of the cluster
      description: >-
        The events come from the memory of the reachable node that has run longest, and begin with its start. The call needs no leader.
        The last 500 events are kept. Permission: `metrics`.
      parameters:
        - $ref: '#/components/parameters/since'
        - $ref: '#/components/parameters/until'
        - {name: limit, in: query, description: At most this many of the newest events., schema: {type: integer, minimum: 1}}
      responses:
        '200':
          description: The events, the newest first.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/ClusterEventList'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/leadership:
    post:
      operationId: transferLeadership
      tags: [cluster]
      summary: Transfer the leadership
      description: 'Writes that arrive during the transfer wait. Permission: `operator`.'
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        content: {application/json: {schema: {$ref: '#/components/schemas/TransferRequest'}}}
      responses:
        '200':
          description: The new leader leads.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/TransferResponse'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the node can''t lead, or several nodes have the name.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/nodes/{id}:
    parameters:
      - {name: id, in: path, required: true, description: The name or the Raft id of the node., schema: {type: string}}
    delete:
      operationId: removeNode
      tags: [cluster]
      summary: Remove a node permanently
      description: 'Permission: `operator`.'
      parameters:
        - name: force
          in: query
          description: Remove the node even if fewer than a majority of the remaining voters respond. The last voter is never removed.
          schema: {type: boolean}
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The removed node.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RemoveNodeResponse'}}}
        '404': {$ref: '#/components/responses/NodeNotFound'}
        '409':
          $ref: '#/components/responses/Problem'
          description: >-
            `conflict`: the cluster would lose its majority or its last voter, or several nodes have the name. In the last case, the detail
            lists their Raft ids.
        default: {$ref: '#/components/responses/Problem'}

  /v1/cluster/snapshot:
    get:
      operationId: saveSnapshot
      tags: [cluster]
      summary: Save a snapshot
      description: >-
        Unlike other reads, it is linearizable by default. With `stale` or `max_stale`, the node sends its own state and needs no leader.
        Permission: `backup`.
      parameters:
        - name: stale
          in: query
          description: >-
            Accept a state of any age. `?stale` needs no value. It also works on a node that has not caught up since its start, unless it
            has no instances (`not_ready`).
          schema: {type: boolean}
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The snapshot.
          headers: *readHeaders
          content: {application/octet-stream: {schema: {$ref: '#/components/schemas/SnapshotFile'}}}
        default: {$ref: '#/components/responses/Problem'}
    put:
      operationId: restoreSnapshot
      tags: [cluster]
      summary: Restore a snapshot
      description: >-
        Replaces the instances of the whole cluster, at one index, with a snapshot of this or another cluster. By default, the cluster keeps
        its tokens. An incomplete or corrupted snapshot is refused and changes nothing. Permission: `operator`.
      parameters:
        - name: tokens
          in: query
          description: Keep the tokens of the cluster, or restore those of the snapshot. Required if only the snapshot has tokens.
          schema: {type: string, enum: [keep, restore]}
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/octet-stream: {schema: {$ref: '#/components/schemas/SnapshotFile'}}}
      responses:
        '200':
          description: The snapshot is restored.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/RestoreResponse'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: '`conflict`: another restore is running, `tokens` is required, or it would replace tokens of the cluster.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/certificates:
    post:
      operationId: issueCertificate
      tags: [identity]
      summary: Get a certificate for a service
      description: >-
        Any node signs, also without a leader, and stores nothing. The certificate has the URI `spiffe://CLUSTER/service/NAME`. A name that is a
        DNS label also gets the DNS names `NAME` and `NAME.service.muster`. Permission: `identity` on the service.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CertificateRequest'}}}
      responses:
        '200':
          description: The certificate.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/IssuedCertificate'}}}
        '409':
          $ref: '#/components/responses/Problem'
          description: '`conflict`: the cluster is insecure, or this node has no valid CA for services.'
        default: {$ref: '#/components/responses/Problem'}

  /v1/services/{service}/access:
    parameters:
      - $ref: '#/components/parameters/service'
    get:
      operationId: getAccess
      tags: [identity]
      summary: List who has connected to a service
      description: 'What its instances have reported to any node, and what the access rules mean for each caller. Permission: `write` on the service.'
      parameters:
        - $ref: '#/components/parameters/wait'
        - $ref: '#/components/parameters/min_index'
        - $ref: '#/components/parameters/max_stale'
        - $ref: '#/components/parameters/consistency'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: The rules and the callers.
          headers: *readHeaders
          content: {application/json: {schema: {$ref: '#/components/schemas/ServiceAccess'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`service_not_found`: it has neither instances nor access rules.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/me:
    get:
      operationId: getMe
      tags: [tokens]
      summary: Show the name and the permissions of the caller
      description: 'In an insecure cluster, every caller is `anonymous` and has all permissions. Permission: any token.'
      responses:
        '200':
          description: The caller.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Me'}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/tokens:
    get:
      operationId: listTokens
      tags: [tokens]
      summary: List the tokens
      description: 'Includes expired tokens. Permission: `operator`.'
      responses:
        '200':
          description: The tokens, ordered by name.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/TokenList'}}}
        default: {$ref: '#/components/responses/Problem'}
    post:
      operationId: createToken
      tags: [tokens]
      summary: Create a token
      description: >-
        Takes no idempotency key, because the secret is returned only once. After an unknown outcome, look for the
        [token](../guides/security.md#tokens) in the list and revoke it. Permission: `operator`.
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: '#/components/schemas/CreateTokenRequest'}}}
      responses:
        '201':
          description: The token with its secret.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/CreatedToken'}}}
        '409': {$ref: '#/components/responses/Problem', description: '`conflict`: the cluster is insecure, or it has 10,000 tokens.'}
        default: {$ref: '#/components/responses/Problem'}

  /v1/tokens/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {$ref: '#/components/schemas/TokenID'}}
    delete:
      operationId: revokeToken
      tags: [tokens]
      summary: Revoke a token
      description: 'Also ends its watches and long polls. Permission: `operator`.'
      parameters:
        - $ref: '#/components/parameters/Muster-Cluster'
      responses:
        '200':
          description: The revoked token.
          headers: *headers
          content: {application/json: {schema: {$ref: '#/components/schemas/Token'}}}
        '404': {$ref: '#/components/responses/Problem', description: '`token_not_found`: no token has the id.'}
        default: {$ref: '#/components/responses/Problem'}

  /healthz:
    get:
      operationId: getHealthz
      tags: [node]
      summary: Check that the process works
      description: Does not depend on a leader, so it suits a liveness probe.
      security: []
      responses:
        '200':
          description: The process responds.
          headers: *headers
          content: {application/json: {schema: {type: object, required: [status], properties: {status: {type: string, const: ok}}}}}
        default: {$ref: '#/components/responses/Problem'}

  /readyz:
    get:
      operationId: getReadyz
      tags: [node]
      summary: Check that the node is ready
      description: >-
        A node is ready if it knows a leader, has caught up and, unless it is a read replica, has its vote. See
        [Health](../guides/run-a-cluster.md#health).
      security: []
      parameters:
        - name: without_leader
          in: query
          description: A node that was ready stays so while it finds no leader, because it still serves reads.
          schema: {type: boolean}
      responses:
        '200':
          description: The node is ready.
          headers: *headers
          content: {application/json: {schema: {type: object, required: [status], properties: {status: {type: string, const: ready}}}}}
        '503': {$ref: '#/components/responses/Problem', description: The node is not ready. The detail says why.}
        default: {$ref: '#/components/responses/Problem'}

  /metrics:
    get:
      operationId: getMetrics
      tags: [node]
      summary: Get the metrics of the node
      description: 'Permission: `metrics`.'
      responses:
        '200':
          description: The metrics in the format of Prometheus.
          headers: *headers
          content: {text/plain: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Problem'}

  /metrics/services:
    get:
      operationId: getServiceMetrics
      tags: [discovery]
      summary: Get the metrics of the services
      description: >-
        The instances and the recent calls of each service, for the whole cluster. Fails with `too_stale` if the state of the node may be
        more than 5 s old. Shows the services that the caller may read. Permission: any token.
      responses:
        '200':
          description: The metrics in the format of Prometheus.
          headers: *readHeaders
          content: {text/plain: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Problem'}

  /v1/openapi.yaml:
    get:
      operationId: getOpenAPI
      tags: [node]
      summary: Get the OpenAPI document
      security: []
      responses:
        '200':
          description: The API of the version that the node runs.
          headers: *headers
          content: {application/yaml: {schema: {type: string}}}
        default: {$ref: '#/components/responses/Problem'}

components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: 'The secret of a token from `muster token create`, sent as `Authorization: Bearer SECRET`.'
    operatorCertificate:
      type: mutualTLS
      description: >-
        The certificate of an operator, from `muster tls init`. It has all permissions. If a request also has a token,
        the token takes precedence.

  parameters:
    service:
      name: service
      in: path
      required: true
      description: The name of the service. Write a slash as `%2F`.
      schema: {$ref: '#/components/schemas/Name'}
    id:
      name: id
      in: path
      required: true
      description: The id of the instance. Write a slash as `%2F`.
      schema: {$ref: '#/components/schemas/Name'}
    watch: {name: id, in: path, required: true, description: The id from the event `hello`., schema: {type: string}}
    node:
      name: node
      in: query
      description: >-
        The name or the Raft id of the node to which the call is relayed. If it does not respond, the error is `timeout`. The default is the
        node that receives the request.
      schema: {type: string}

    status:
      name: status
      in: query
      description: Only instances with this status that are not in maintenance, or `any` for all instances.
      schema: {type: string, enum: [healthy, unhealthy, unknown, any]}
    tag: {name: tag, in: query, description: Only instances that have all of these tags., schema: {type: array, items: {type: string}}}
    zone: {name: zone, in: query, description: Only instances in this zone., schema: {type: string}}
    meta:
      name: meta
      in: query
      description: Only instances with this metadata. Each pair is a parameter of its own, such as `meta.version=2.3.1`. Give each key once.
      style: form
      explode: true
      schema: {type: object, propertyNames: {pattern: '^meta\..'}, additionalProperties: {type: string}}
      example: {meta.version: 2.3.1}
    filter:
      name: filter
      in: query
      description: Only instances for which this [expression of go-bexpr](api-concepts.md#filters) is true.
      schema: {type: string, maxLength: 4096}
      example: '"v2" in tags and port == 8080'
    since:
      name: since
      in: query
      description: The start of the period, as a time in RFC 3339 or as a duration before now such as `2h`.
      schema: {type: string}
    until: {name: until, in: query, description: 'The end of the period, in the forms of `since`.', schema: {type: string}}

    index:
      name: index
      in: query
      description: >-
        Makes the call a [long poll](api-concepts.md#long-polls). Pass the `index` of an earlier body. The node responds after a later
        change, or after `wait` with the current state.
      schema: {$ref: '#/components/schemas/Index'}
    wait:
      name: wait
      in: query
      description: >-
        How long to wait for `min_index` (5s by default) or in a long poll (30s by default). Needs one of the two. At most 10m. A long poll
        adds up to a sixteenth as jitter.
      schema: {$ref: '#/components/schemas/Duration'}
    min_index:
      name: min_index
      in: query
      description: Wait until the node has applied this index, or fail with `index_not_reached` after `wait`.
      schema: {$ref: '#/components/schemas/Index'}
    max_stale:
      name: max_stale
      in: query
      description: Fail with `too_stale` if the state of the node may be older than this.
      schema: {$ref: '#/components/schemas/Duration'}
    consistency:
      name: consistency
      in: query
      description: Show every write that was acknowledged before the read began. See [consistency](api-concepts.md#consistency).
      schema: {type: string, enum: [linearizable]}
    cluster:
      name: cluster
      in: query
      description: >-
        The id of the cluster that an index is from. A node of another cluster responds with `conflict`, because indexes of different
        clusters can't be compared.
      schema: {type: string}

    again:
      name: again
      in: query
      description: >-
        The process has registered before. It gets `superseded` instead of taking over an instance of another process, even if the registry
        no longer has its registration id.
      schema: {type: boolean}
    If-Match:
      name: If-Match
      in: header
      description: Write only if the instance or policy has this `modify_index`, in quotes. Other forms are refused.
      schema: {type: string, pattern: '^"[0-9]+"$'}
      example: '"40"'
    If-None-Match:
      name: If-None-Match
      in: header
      description: Write only if the instance or policy does not exist.
      schema: {type: string, enum: ['*']}
    Idempotency-Key:
      name: Idempotency-Key
      in: header
      description: >-
        Makes a retry safe; see [idempotency keys](api-concepts.md#idempotency-keys). Use a new key for each write, of 1 to 64 visible ASCII
        characters.
      schema: {type: string, pattern: '^[!-~]{1,64}$'}
    Muster-Cluster:
      name: Muster-Cluster
      in: header
      description: >-
        The id of the cluster that the request is for. A node of another cluster responds with `conflict` and does nothing. Send it if a
        list of addresses may name nodes of several clusters.
      schema: {type: string}

  headers:
    Muster-Node: {required: true, description: The name of the node that has responded., schema: {type: string}}
    Muster-Cluster: {description: The id of its cluster. Absent before the node belongs to one., schema: {type: string}}
    Muster-Leader: {description: The base URL of the leader. Absent if the node knows none., schema: {type: string}}
    Muster-Index:
      required: true
      description: The index of the state that a read shows, or at which a write was decided. Otherwise the applied index of the node.
      schema: {$ref: '#/components/schemas/Index'}
    Muster-Age: {description: 'How stale the state of a read may be, in milliseconds.', schema: {type: integer, format: int64, minimum: 0}}
    Muster-Digest:
      required: true
      description: Only for a registration. A hash of the stored document, for heartbeats.
      schema: {type: string}

  responses:
    Replaced:
      description: The instance existed. The body is the instance as it is stored now.
      headers:
        Muster-Node: {$ref: '#/components/headers/Muster-Node'}
        Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
        Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
        Muster-Index: {$ref: '#/components/headers/Muster-Index'}
        Muster-Digest: {$ref: '#/components/headers/Muster-Digest'}
      content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
    Created:
      description: The instance is new. The body is the instance as it is stored.
      headers:
        Muster-Node: {$ref: '#/components/headers/Muster-Node'}
        Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
        Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
        Muster-Index: {$ref: '#/components/headers/Muster-Index'}
        Muster-Digest: {$ref: '#/components/headers/Muster-Digest'}
        Location: {required: true, description: 'The URL of the instance, relative to that of the request.', schema: {type: string}}
      content: {application/json: {schema: {$ref: '#/components/schemas/Instance'}}}
    Problem:
      description: The call has failed. `code` says why.
      headers:
        Muster-Node: {$ref: '#/components/headers/Muster-Node'}
        Muster-Cluster: {$ref: '#/components/headers/Muster-Cluster'}
        Muster-Leader: {$ref: '#/components/headers/Muster-Leader'}
        Muster-Index: {$ref: '#/components/headers/Muster-Index'}
        Muster-Age: {$ref: '#/components/headers/Muster-Age'}
        Retry-After: {description: The failure is temporary. Try again after this many seconds., schema: {type: integer}}
        WWW-Authenticate: {description: With the status 401., schema: {type: string}}
      content: {application/problem+json: {schema: {$ref: '#/components/schemas/Problem'}}}
    InstanceNotFound:
      $ref: '#/components/responses/Problem'
      description: '`instance_not_found`: the service has no such instance.'
    NodeNotFound:
      $ref: '#/components/responses/Problem'
      description: '`node_not_found`: the cluster has no such node.'
    PreconditionFailed:
      $ref: '#/components/responses/Problem'
      description: '`precondition_failed`: `If-Match` or `If-None-Match` does not hold.'
    WriteConflict:
      $ref: '#/components/responses/Problem'
      description: >-
        `superseded`: a newer process has registered the instance. `conflict`: the idempotency key was used for another request, or
        the node belongs to another cluster.

  schemas:
    Name:
      type: string
      description: >-
        The name of a service or the id of an instance: 1 to 128 of `A-Z a-z 0-9 . _ : - /`. It does not begin with a dot, and no part
        between slashes may be `.` or `..`. The name of a service [matches in any case](api-concepts.md#names), and an id does not.
      pattern: '^[A-Za-z0-9_:/-][A-Za-z0-9._:/-]{0,127}$'
      examples: [payments]
    Index:
      type: integer
      format: int64
      minimum: 0
      description: A position in the log. It means the same on all nodes of one cluster, and only grows.
    Duration:
      type: string
      description: A duration with units.
      pattern: '^(0|([0-9]*\.?[0-9]+(ns|us|µs|ms|s|m|h))+)$'
      examples: [15s, 1m30s]
    Time: {type: string, format: date-time}
    RegistrationID:
      type: string
      maxLength: 64
      description: >-
        A random name that a process chooses at its start, with the characters of a `Name`. See
        [registration ids](api-concepts.md#registration-ids).
    SnapshotFile: {type: string, format: binary, description: 'A snapshot, within the [limits for size and time](api-concepts.md#limits).'}

    Problem:
      type: object
      description: A problem document of RFC 9457. Applications should use `code`, because `title` and `detail` may change.
      required: [type, title, status, code]
      properties:
        type: {type: string, const: 'about:blank'}
        title: {type: string}
        status: {type: integer, description: The status of the response.}
        code: {$ref: '#/components/schemas/ErrorCode'}
        detail: {type: string, description: 'What is wrong, and what to do.'}
        outcome:
          type: string
          enum: [not_applied, unknown]
          description: Only for a write. It says [whether a retry is safe](api-concepts.md#errors).
        position: {type: integer, description: 'The position of the failed operation, heartbeat or watched service, from 0.'}
        needs: {type: string, description: The permission that the caller lacks., examples: [read on service payments]}
    ErrorCode:
      type: string
      description: '[Errors](api-concepts.md#errors) has the status and the meaning of each code.'
      enum: [invalid_request, unauthorized, forbidden, not_found, service_not_found, instance_not_found, check_not_found, node_not_found,
        policy_not_found, rollout_not_found,
        watch_not_found, token_not_found, method_not_allowed, conflict, superseded, precondition_failed, too_large, unsupported_media_type,
        rate_limited, internal, not_ready, no_leader, too_stale, overloaded, node_too_old, index_not_reached, timeout, disk_full]

    Registration:
      type: object
      description: >-
        The document of an instance. The other fields of `Instance` and `Check` are ignored, so a client can send what it has read. Strings
        must be printable: control characters and characters that change the direction of text are refused. So is an explicit zero or empty
        string where it would become the default, because the client wanted something else.
      required: [address, port]
      properties:
        service:
          $ref: '#/components/schemas/Name'
          description: Required in a batch. Otherwise it must be that of the path, or missing. `_hosts` is reserved for Consul's API.
        display_name: {type: string, description: Another spelling of the service. It is only used if the service is given in lower case.}
        id:
          $ref: '#/components/schemas/Name'
          description: If the path has an id, it must be the same, or missing. Otherwise the default is `address:port`.
        address:
          type: string
          description: >-
            An IP address or a host name; not unspecified, not multicast, without a zone. Stored in one spelling: `2001:db8::7` for
            `2001:DB8:0::7`, host names in lower case.
          examples: [10.0.0.7]
        port: {type: integer, minimum: 1, maximum: 65535}
        zone: {type: string, maxLength: 128}
        weight:
          type: integer
          minimum: 1
          maximum: 65535
          description: The share of the traffic. 100 by default. To stop the traffic, start a maintenance.
        tags:
          type: array
          maxItems: 512
          items: {type: string, minLength: 1, maxLength: 4096}
          description: At most 64 KiB together. Another order, or a duplicate tag, is no change.
        metadata:
          type: object
          maxProperties: 64
          propertyNames: {minLength: 1, maxLength: 128}
          additionalProperties: {type: string, maxLength: 1024}
        lease: {$ref: '#/components/schemas/Lease', description: No lease by default.}
        checks: {type: array, maxItems: 16, items: {$ref: '#/components/schemas/CheckDefinition'}}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
        identity: {type: boolean, description: 'The instance accepts [mutual TLS](../guides/mutual-tls.md) at its port.'}
    Instance:
      type: object
      description: >-
        One running copy of a service. Instances from [Consul's API](consul.md#both-apis) may exceed the limits of `Registration`,
        and may have the port 0. All times are by the clock of the leader, exact to a millisecond, and equal on all nodes. A restore keeps
        them.
      required: [service, id, address, port, status, maintenance, create_index, modify_index, incarnation]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        address: {type: string}
        port: {type: integer}
        zone: {type: string}
        weight: {type: integer}
        tags: {type: array, items: {type: string}}
        metadata: {type: object, additionalProperties: {type: string}}
        lease: {$ref: '#/components/schemas/Lease'}
        checks: {type: array, items: {$ref: '#/components/schemas/Check'}}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
        identity: {type: boolean, description: 'The instance accepts [mutual TLS](../guides/mutual-tls.md) at its port.'}
        status:
          type: string
          enum: [healthy, unhealthy, unknown, '']
          description: >-
            The worst of the report, the lease, the checks and the host: `unhealthy`, then `unknown`, then `healthy`. Without any of them it
            is `healthy`. Empty only in a response about a deregistered instance.
        status_since:
          $ref: '#/components/schemas/Time'
          description: When the status last changed, a maintenance began or ended, or the instance was created.
        expired: {type: boolean, description: The lease has expired.}
        reported: {$ref: '#/components/schemas/Report'}
        maintenance: {$ref: '#/components/schemas/Maintenance'}
        display_name: {type: string, description: 'The service as it was registered, if that had capital letters.'}
        failing_host_check: {type: string, description: The name of the host's check that makes an instance of Consul's API unhealthy.}
        create_index: {$ref: '#/components/schemas/Index', description: The index of the first registration.}
        modify_index: {$ref: '#/components/schemas/Index', description: The index of the last change that watches see.}
        incarnation: {$ref: '#/components/schemas/Index', description: The index of the last registration that was a change.}
    Lease:
      type: object
      description: The instance is unhealthy while no heartbeat has arrived for the TTL.
      required: [ttl]
      properties:
        ttl: {$ref: '#/components/schemas/Duration', description: 1s to 24h.}
        deregister_after:
          $ref: '#/components/schemas/Duration'
          description: Deregister the instance this long after the expiry. 1s to 8760h. Never by default.
        expired_at:
          $ref: '#/components/schemas/Time'
          readOnly: true
          description: When the leader recorded the expiry. Present while the instance is `expired`.
    CheckDefinition:
      type: object
      description: A [health check](health-checks.md). A field that its type does not use is refused.
      required: [type]
      properties:
        name: {type: string, description: Unique within the instance. The default is the type.}
        type:
          type: string
          enum: [http, tcp, grpc, ttl]
          description: The nodes run the check against the address of the instance, except that the application reports one of type `ttl`.
        deregister_after:
          $ref: '#/components/schemas/Duration'
          description: Deregister the instance after the check has been `unhealthy` this long. 1s to 8760h.
        ttl:
          $ref: '#/components/schemas/Duration'
          description: Required for `ttl`. The check is `unhealthy` after this time without a report or a registration. 1s to 24h.
        port: {type: integer, minimum: 1, maximum: 65535, description: Not for `ttl`. The default is the port of the instance.}
        interval: {$ref: '#/components/schemas/Duration', description: 'Not for `ttl`. 1s to 24h, and 10s by default.'}
        timeout: {$ref: '#/components/schemas/Duration', description: 'Not for `ttl`. At most the interval and 30s, and 2s by default.'}
        rise: {type: integer, minimum: 1, maximum: 1000, description: Not for `ttl`. Successes in a row that make it healthy. 1 by default.}
        fall:
          type: integer
          minimum: 1
          maximum: 1000
          description: Not for `ttl`. Failures in a row that make it unhealthy. 3 by default.
        path: {type: string, maxLength: 1024, description: For `http`. The default is `/health`.}
        method: {type: string, enum: [GET, HEAD, OPTIONS, POST, PUT], description: For `http`. The default is `GET`.}
        headers:
          type: object
          maxProperties: 32
          additionalProperties: {type: string, maxLength: 1024}
          description: >-
            For `http`. `Authorization`, `Proxy-Authorization`, `Cookie` and headers about the connection, such as `Connection` or
            `Content-Length`, are refused. `Host` is also the name that a certificate must have. It does not change where the check connects.
        expect_status:
          type: integer
          minimum: 100
          maximum: 599
          description: For `http`. The default is 200 to 299. With 300 to 399, the check follows no redirects.
        expect_body:
          type: string
          maxLength: 1024
          description: >-
            For `http`. A part of the body. Works only in [the networks of `--check-allow`](health-checks.md#checking-the-body); elsewhere
            the check stays `unknown`.
        grpc_service: {type: string, maxLength: 256, description: For `grpc`.}
        tls: {type: boolean, description: For `http` and `grpc`.}
        tls_skip_verify: {type: boolean, description: Needs `tls`.}
    Check:
      description: A health check with its latest result.
      allOf:
        - $ref: '#/components/schemas/CheckDefinition'
        - type: object
          required: [status]
          properties:
            status:
              type: string
              enum: [healthy, warning, unhealthy, unknown]
              description: '`unknown` until the first result. A warning counts as healthy.'
            output: {type: string, description: 'Free text from the probe or the client. Do not parse it; use `reason`.'}
            reason:
              type: string
              enum: [refused, timeout, partly_reachable, ttl_expired, damped]
              description: Why the check is not healthy. It is absent for other failures, such as a wrong response or a report of a client.
            hold_time:
              $ref: '#/components/schemas/Duration'
              description: With the reason `damped`, how long the check must pass before the instance returns.
            preserved:
              type: boolean
              description: The check times out but stays a warning, because too many instances of the service do so at the same time.
            changed_at: {$ref: '#/components/schemas/Time', description: 'When `status` or `preserved` last changed, or the check began.'}
    Report:
      type: object
      description: The last report about the instance itself.
      properties:
        status: {type: string, enum: [healthy, unhealthy, unknown]}
        output: {type: string}
    Maintenance:
      type: object
      required: [enabled]
      properties:
        enabled: {type: boolean}
        reason: {type: string, maxLength: 1024}
        host: {type: string, description: The host whose maintenance this is. Absent for an instance's own maintenance.}
    MaintenanceRequest:
      type: object
      required: [enabled]
      properties:
        enabled: {type: boolean}
        reason: {type: string, maxLength: 1024}
    HostMaintenanceResponse:
      type: object
      required: [index, host, instances]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        host: {type: string, description: The address or the name in its stored form.}
        instances: {type: integer, description: How many instances are on the host now.}
        confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
        unconfirmed: {type: array, items: {type: string}, description: 'With `drain`. The others, as after a deregistration.'}
    HealthReport:
      type: object
      required: [status]
      properties:
        status: {type: string, enum: [healthy, warning, unhealthy, unknown], description: Only a check can have a warning.}
        output: {type: string, description: 'The node keeps the first 4,096 bytes.'}
        check: {type: string, minLength: 1, description: The name of a check. Omit it to report about the instance itself.}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
    InstanceName:
      type: object
      required: [service, id]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
    DeregisterResponse:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
        unconfirmed:
          type: array
          items: {type: string}
          description: >-
            With `drain`. The names of the other watches, and `node:NAME` for a node whose watches are unknown: it is unreachable, or was
            restarted or added less than 30 s ago. Nodes with the same name are listed by their Raft ids.

    FailedStart:
      type: object
      required: [id, address, exit]
      properties:
        id: {$ref: '#/components/schemas/Name', description: The id that the instance would have had.}
        address: {type: string, description: The address that it would have had.}
        version: {type: string, description: Its `metadata.version`. A long one is shortened.}
        exit: {$ref: '#/components/schemas/Exit'}
    FailedStartResponse:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index', description: Of the log entry with the record.}
    Exit:
      type: object
      description: How a process has ended.
      properties:
        status: {type: integer, minimum: 0, maximum: 255, description: 'The exit status. With a signal it is 0. Responses always have it.'}
        signal: {$ref: '#/components/schemas/Signal', description: If a signal has terminated the process.}
    Signal:
      type: string
      description: The name of a signal. The numbers differ between operating systems.
      pattern: '^SIG[A-Z0-9]{1,12}$'
      examples: [SIGKILL]
    BatchRequest:
      type: object
      required: [operations]
      properties:
        operations:
          type: array
          minItems: 1
          maxItems: 512
          description: At most one operation for each instance.
          items:
            type: object
            description: Exactly one of the fields.
            minProperties: 1
            maxProperties: 1
            properties:
              register: {$ref: '#/components/schemas/Registration'}
              deregister: {$ref: '#/components/schemas/BatchDeregister'}
              health: {$ref: '#/components/schemas/BatchHealth'}
    BatchDeregister:
      allOf:
        - $ref: '#/components/schemas/InstanceName'
        - type: object
          properties:
            registration_id: {$ref: '#/components/schemas/RegistrationID'}
    BatchHealth:
      allOf:
        - $ref: '#/components/schemas/InstanceName'
        - $ref: '#/components/schemas/HealthReport'
    BatchResponse:
      type: object
      required: [index, results]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        results: {type: array, items: {$ref: '#/components/schemas/BatchResult'}, description: In the order of the operations.}
    BatchResult:
      type: object
      required: [service, id, created, changed]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        created: {type: boolean}
        changed: {type: boolean}
        digest: {type: string, description: Only for a registration. See the header `Muster-Digest`.}
        instance: {$ref: '#/components/schemas/Instance', description: Absent after a deregistration.}

    HeartbeatRequest:
      type: object
      description: Needs at least one instance or one report.
      properties:
        instances: {type: array, maxItems: 10000, items: {$ref: '#/components/schemas/Heartbeat'}}
        calls: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/CallReport'}}
        listener: {$ref: '#/components/schemas/ListenerReport'}
    Heartbeat:
      type: object
      required: [service, id]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        digest: {type: string, maxLength: 64, description: 'The `Muster-Digest` of the registration, or its `digest` in a batch.'}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
    CallReport:
      type: object
      description: The calls of one client to one service.
      required: [from, to, period, count]
      properties:
        from: {$ref: '#/components/schemas/Name', description: 'The caller. If it is registered, the token needs `write` or `identity` on it.'}
        to: {$ref: '#/components/schemas/Name', description: The service. It need not be registered.}
        period: {$ref: '#/components/schemas/Duration', description: The time since the previous report. 1s to 5m.}
        count: {type: integer, format: int64, minimum: 0, maximum: 10000000000, description: It can be 0 only if there are `stalled` tries.}
        failed: {type: integer, format: int64, minimum: 0, description: A part of `count`. 0 by default.}
        latencies: {$ref: '#/components/schemas/Latencies'}
        retries: {type: integer, format: int64, minimum: 0, description: 'The tries after the first one of each call, also hedged ones.'}
        tries: {type: array, maxItems: 64, items: {$ref: '#/components/schemas/TryReport'}}
        instances: {type: array, maxItems: 5, items: {$ref: '#/components/schemas/InstanceFailures'}, description: Those that fail most.}
        identity: {$ref: '#/components/schemas/Name', description: 'That of the caller, if it has one.'}
        encrypted: {type: boolean, description: All tries have used mutual TLS.}
    Latencies:
      type: array
      description: Buckets with bounds of your choice.
      maxItems: 256
      items:
        type: object
        description: The calls or tries that took at most `up_to` and are in no lower bucket.
        required: [up_to, count]
        properties:
          up_to: {$ref: '#/components/schemas/Duration'}
          count: {type: integer, format: int64, minimum: 0}
    TryReport:
      type: object
      description: The tries with one result at the instances of one version.
      required: [result, count]
      properties:
        version: {type: string, maxLength: 128, description: The `metadata.version` of the instances.}
        result: {type: string, enum: [success, 4xx, '429', 5xx, refused, broken, timeout, no_instance, canceled]}
        count: {type: integer, format: int64, minimum: 1, maximum: 10000000000}
        latencies: {$ref: '#/components/schemas/Latencies'}
        policy: {type: integer, format: int64, minimum: 0, description: The `modify_index` of the policy that the caller has followed.}
        pinned: {type: boolean, description: The pin header of the policy has chosen the version.}
        retry: {type: boolean, description: The tries were not the first ones of their calls. Send it only with `policy`.}
        stalled: {type: boolean, description: 'The tries still wait for their response headers after 15 s. Only a rollout counts them. Report them as `canceled` with a latency above 15 s, and again without `policy` when they end.'}
    InstanceFailures:
      type: object
      required: [id, failed_tries, cause, failing]
      properties:
        id: {$ref: '#/components/schemas/Name'}
        failed_tries: {type: integer, format: int64, minimum: 0}
        cause: {type: string, maxLength: 128, description: 'Of the last failure, such as `status 503` or `connection refused`.'}
        failing:
          type: boolean
          description: The last two tries of a caller have failed, or its only one. In a response, the instance is also still in discovery.
        successes:
          type: integer
          format: int64
          minimum: 0
          description: The successful tries at this instance, in the periods in which it had failed tries.
        successes_elsewhere:
          type: integer
          format: int64
          minimum: 0
          description: >-
            The successful tries of the same callers at instances where less than 1% failed, in the periods in which this instance had
            failed tries. Successes from before the failures began do not count. Without it, incidents name no instance.
        successes_at_other_versions:
          type: integer
          format: int64
          minimum: 0
          description: The part of `successes_elsewhere` at instances of other versions. Without it, incidents name no version.
    HeartbeatResponse:
      type: object
      required: [renewed, missing, differs]
      properties:
        renewed: {type: integer, description: 'How many instances were renewed, including those without a lease.'}
        missing: {type: array, items: {$ref: '#/components/schemas/InstanceName'}, description: Not registered.}
        differs: {type: array, items: {$ref: '#/components/schemas/InstanceName'}, description: 'Renewed, but stored with another digest.'}
        conflict: {type: array, items: {$ref: '#/components/schemas/InstanceName'}, description: Not renewed. A newer process has them.}
        next_report: {$ref: '#/components/schemas/Duration', description: When to report calls again.}

    ServiceInstances:
      type: object
      required: [index, service, instances]
      properties:
        index:
          $ref: '#/components/schemas/Index'
          description: The index of the last change of the service. `Muster-Index` is that of the whole state.
        service: {$ref: '#/components/schemas/Name'}
        instances: {type: array, items: {$ref: '#/components/schemas/Instance'}, description: Ordered by id.}
        preserved: {$ref: '#/components/schemas/Preservation'}
        policy:
          $ref: '#/components/schemas/Policy'
          description: Present while the service has a policy and instances. A watch sends a snapshot whenever the policy changes.
    Policy:
      type: object
      description: At most 8 KiB. [Policies](policy.md) has the rules that callers follow.
      properties:
        service: {$ref: '#/components/schemas/Name'}
        split:
          type: object
          additionalProperties: {type: number, minimum: 0, maximum: 100}
          description: >-
            The percent of the calls for each `metadata.version`, in steps of 0.01. All other versions share the rest. A request can set 8
            shares. It can't be set together with `auto_rollout`.
        auto_rollout:
          $ref: '#/components/schemas/Duration'
          description: >-
            Enables [automatic rollouts](rollouts.md), and is the duration of each one, from `10s` to `24h`. If it is
            missing in a request, the value stays. `0s` disables them, and forgets all verdicts.
        sticky:
          type: object
          description: Calls with the same value go to the same version. Set one of the two fields.
          properties:
            header: {type: string, maxLength: 128}
            cookie: {type: string, maxLength: 128}
        pin_header: {type: string, maxLength: 128, description: The header whose value names the version for a call.}
        timeout: {$ref: '#/components/schemas/Duration', description: 'Of a call with all its tries, until the response headers.'}
        try_timeout: {$ref: '#/components/schemas/Duration', description: 'Of one try, until the response headers.'}
        retries: {type: integer, minimum: 0, maximum: 10}
        routes: {type: array, maxItems: 32, items: {$ref: '#/components/schemas/Route'}}
        access: {$ref: '#/components/schemas/Access', description: 'Ignored unless the caller is an operator. If it is missing, the rules stay. `{}` removes them.'}
        modify_index: {$ref: '#/components/schemas/Index', description: Ignored in a request.}
        split_since: {$ref: '#/components/schemas/Time', description: When the split was last changed. Ignored in a request.}
        rollouts:
          type: array
          items: {$ref: '#/components/schemas/PolicyRollout'}
          description: >-
            The versions that the service remembers, in the order in which their rollouts started. Only the last one can
            be running. Ignored in a request.
    Route:
      type: object
      description: The route with the longest prefix of the path applies. Missing settings are those of the policy.
      required: [prefix]
      properties:
        prefix: {type: string, maxLength: 1024}
        idempotent: {type: boolean, description: 'Calls may be repeated with any method, also `POST` and gRPC.'}
        timeout: {$ref: '#/components/schemas/Duration', description: '`0s` turns the timeout off.'}
        try_timeout: {$ref: '#/components/schemas/Duration', description: 'Not inherited if the route extends the timeout or turns it off.'}
        retries: {type: integer, minimum: 0, maximum: 10}
    PolicyResponse:
      allOf:
        - $ref: '#/components/schemas/Policy'
        - type: object
          properties:
            confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
            unconfirmed: {type: array, items: {type: string}, description: With `drain`. As for a deregistration.}
    PolicyList:
      type: object
      required: [index, policies]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        policies: {type: array, items: {$ref: '#/components/schemas/Policy'}}
    RolloutRequest:
      type: object
      required: [version]
      properties:
        version: {type: string, minLength: 1, maxLength: 128, description: The `metadata.version`.}
    RolloutResponse:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        rollout:
          $ref: '#/components/schemas/Rollout'
          description: Absent after a retry if the version has no healthy instance.
        confirmed: {type: integer, description: With `drain`. How many watches have acknowledged the change.}
        unconfirmed: {type: array, items: {type: string}, description: With `drain`. As for a deregistration.}
    RolloutState:
      type: string
      enum: [running, promoted, skipped, rolled_back]
      description: >-
        The version is the canary while it is `running`. It is accepted if it is `promoted` or `skipped`, which means
        that it was accepted without a comparison. It is rejected if it is `rolled_back`.
    RolloutSummary:
      type: object
      required: [version, state, since]
      properties:
        version: {type: string}
        state: {$ref: '#/components/schemas/RolloutState'}
        share:
          type: number
          description: The percent of the calls that the canary gets. Absent if it is 0, and after the verdict.
        since: {$ref: '#/components/schemas/Time', description: When the state last changed.}
    PolicyRollout:
      type: object
      required: [version, state]
      properties:
        version: {type: string}
        state: {$ref: '#/components/schemas/RolloutState'}
        cap:
          type: number
          description: >-
            The highest share of the canary in percent, only in the first step. Callers compute its fair share, which is
            its part of the healthy instances by weight, and give it the lower of the two.
    Rollout:
      allOf:
        - $ref: '#/components/schemas/RolloutSummary'
        - type: object
          required: [service, id, started_at, healthy, baseline_healthy]
          properties:
            service: {$ref: '#/components/schemas/Name'}
            id: {$ref: '#/components/schemas/Index', description: The index at which the rollout started.}
            started_at: {$ref: '#/components/schemas/Time'}
            healthy: {type: integer, description: How many healthy instances the version has now.}
            baseline_healthy: {type: integer, description: How many healthy instances the accepted versions have together.}
            progress: {$ref: '#/components/schemas/RolloutProgress', description: Absent after the verdict.}
            reason: {$ref: '#/components/schemas/RolloutReason', description: For the verdict. Absent before.}
            message: {type: string, description: 'The reason, for people. Its wording may change.'}
            warning:
              type: string
              description: Why the rollout does not advance, or why calls do not go where its state suggests. For people.
    RolloutProgress:
      type: object
      description: '`elapsed` and the figures are what the present leader has seen. They are 0 if it does not respond.'
      required: [step, elapsed, duration, canary, baseline]
      properties:
        step: {type: integer, minimum: 1, maximum: 2, description: 'The share is at most 5% in step 1.'}
        elapsed:
          $ref: '#/components/schemas/Duration'
          description: The time in which both sides had a healthy instance. It advances every 5 s.
        duration: {$ref: '#/components/schemas/Duration', description: 'When `elapsed` reaches it, the rollout ends.'}
        canary: {$ref: '#/components/schemas/RolloutFigures'}
        baseline: {$ref: '#/components/schemas/RolloutFigures'}
    RolloutReason:
      type: object
      description: |
        The rule that has ended a rollout, and the figures that it has compared. They can cover only the last calls.

        | `code` | `state` | meaning | fields that matter |
        | --- | --- | --- | --- |
        | `passed` | `promoted` | the last comparison found no fault | `calls` and `successful` of `canary` |
        | `manual` | `promoted` | a client has requested it; the history says which | |
        | `already_running` | `skipped` | it was running when automatic rollouts were enabled | |
        | `no_baseline` | `skipped` | no instance of the baseline was registered | |
        | `baseline_unhealthy` | `skipped` | the baseline had no healthy instance for 30 s | |
        | `baseline_failing` | `skipped` | only the baseline failed most of its calls, for 30 s | |
        | `no_traffic` | `skipped` | one side had no calls to compare | `calls` and `successful` of both |
        | `failures` | `rolled_back` | more of its calls fail or stall | `calls`, `failed` and `stalled` of both |
        | `client_errors` | `rolled_back` | more of its calls get 4xx, fail or stall | those, and `client_errors` |
        | `most_failed` | `rolled_back` | most of its calls have failed | `calls` and `failed` of `canary` |
        | `slow_median` | `rolled_back` | it is slower | `median` of both |
        | `slow_p90` | `rolled_back` | its slow calls are slower | `p90` of both |
        | `crashes` | `rolled_back` | its instances crash or turn unhealthy | `crashes` of both |
        | `unhealthy` | `rolled_back` | it had no healthy instance for 30 s | |
        | `aborted` | `rolled_back` | a client has requested it; the history says which | |
        | `superseded` | `rolled_back` or `skipped` | another new version has started | `superseded_by` |
      required: [code]
      properties:
        code:
          type: string
          enum: [passed, manual, already_running, no_baseline, baseline_unhealthy, baseline_failing, no_traffic,
            failures, client_errors, most_failed, slow_median, slow_p90, crashes, unhealthy, aborted, superseded]
        canary: {$ref: '#/components/schemas/RolloutFigures', description: Absent if all are 0.}
        baseline: {$ref: '#/components/schemas/RolloutFigures', description: Absent if all are 0.}
        superseded_by: {type: string, description: The newer version.}
    RolloutFigures:
      type: object
      description: The canary or the baseline during a rollout. Only the first try of each call counts.
      required: [calls, successful, failed, stalled, client_errors, crashes, median, p90]
      properties:
        calls: {type: integer, format: int64}
        successful: {type: integer, format: int64, description: With a status below 400.}
        failed: {type: integer, format: int64, description: 'With 5xx, 429 or no response.'}
        stalled: {type: integer, format: int64, description: 'Without response headers for 15 s, whatever came later.'}
        client_errors: {type: integer, format: int64, description: With another status of 4xx.}
        crashes:
          type: integer
          format: int64
          description: The periods of 5 s in which instances have crashed or turned unhealthy.
        median:
          $ref: '#/components/schemas/Duration'
          description: Of the successful calls after the first quarter of the duration, or `0s`.
        p90: {$ref: '#/components/schemas/Duration', description: Likewise.}
    Preservation:
      type: object
      description: Present while instances stay in discovery although [their checks time out](health-checks.md#limit-for-timeouts).
      required: [reason]
      properties:
        reason: {type: string}
    ServiceList:
      type: object
      required: [index, services]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        services: {type: array, items: {$ref: '#/components/schemas/ServiceSummary'}}
    ServiceSummary:
      type: object
      description: '`healthy`, `unhealthy`, `unknown` and `maintenance` add up to `instances`.'
      required: [name, instances, healthy, unhealthy, unknown, maintenance, warning, preserved, tags, zones, modify_index]
      properties:
        name: {$ref: '#/components/schemas/Name', description: As the first instance has registered it.}
        instances: {type: integer}
        healthy: {type: integer}
        unhealthy: {type: integer}
        unknown: {type: integer}
        maintenance: {type: integer}
        warning: {type: integer, description: 'Healthy instances with a check that warns, except the preserved ones.'}
        preserved: {type: integer, description: Healthy instances whose checks time out.}
        mixed_weights:
          type: boolean
          description: Some instances have Consul's default weight 1, and others have the default 100 of this API.
        tags: {type: array, items: {type: string}}
        zones:
          type: object
          description: Instances without a zone are under the empty name.
          additionalProperties:
            type: object
            required: [instances, healthy]
            properties:
              instances: {type: integer}
              healthy: {type: integer}
        modify_index: {$ref: '#/components/schemas/Index', description: The index of the last change or deregistration of any instance.}
        changed_at: {$ref: '#/components/schemas/Time', description: The time of `modify_index`.}
        rollout: {$ref: '#/components/schemas/RolloutSummary', description: The latest one. Absent without automatic rollouts.}
        served_from:
          type: array
          description: The other sites from which the service has healthy copies. `healthy` includes them.
          items: {$ref: '#/components/schemas/SiteSummary'}
    SiteSummary:
      type: object
      required: [site, healthy, since]
      properties:
        site: {type: string, description: The name that `muster sync cluster` has given it.}
        healthy: {type: integer}
        since: {$ref: '#/components/schemas/Time', description: Since when the service has been served from that site.}
    MaintenanceList:
      type: object
      required: [index, instances]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        instances: {type: array, items: {$ref: '#/components/schemas/MaintenanceEntry'}}
        hosts:
          type: array
          items: {$ref: '#/components/schemas/Maintenance'}
          description: The hosts in maintenance, if the caller may read `_hosts`.
    MaintenanceEntry:
      type: object
      required: [service, id, registered]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        reason: {type: string}
        registered: {type: boolean}
        host: {type: string, description: Set if the instance is only in maintenance because this host is.}
        until: {$ref: '#/components/schemas/Time', description: The end of a retained maintenance.}

    WatchEvent:
      oneOf:
        - $ref: '#/components/schemas/SnapshotEvent'
        - $ref: '#/components/schemas/DeltaEvent'
        - $ref: '#/components/schemas/BookmarkEvent'
        - $ref: '#/components/schemas/ResetEvent'
        - $ref: '#/components/schemas/TransitionsEvent'
        - $ref: '#/components/schemas/HelloEvent'
      discriminator:
        propertyName: event
        mapping:
          snapshot: '#/components/schemas/SnapshotEvent'
          delta: '#/components/schemas/DeltaEvent'
          bookmark: '#/components/schemas/BookmarkEvent'
          reset: '#/components/schemas/ResetEvent'
          transitions: '#/components/schemas/TransitionsEvent'
          hello: '#/components/schemas/HelloEvent'
    SnapshotEvent:
      type: object
      description: All instances of one service. Replace your copy. The list is empty if no instance matches or the service does not exist.
      required: [event, data]
      properties:
        event: {type: string, const: snapshot}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/ServiceInstances'}
    DeltaEvent:
      type: object
      description: The changes of one service.
      required: [event, data]
      properties:
        event: {type: string, const: delta}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/Delta'}
    BookmarkEvent:
      type: object
      description: You have all changes up to the index. A node sends one at least every 15 s.
      required: [event, data]
      properties:
        event: {type: string, const: bookmark}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/Bookmark'}
    ResetEvent:
      type: object
      description: >-
        Discard everything. Snapshots of all watched services follow. Sent at the start with `all=true`, and if the watch can't resume at
        your position.
      required: [event, data]
      properties:
        event: {type: string, const: reset}
        data: {$ref: '#/components/schemas/Bookmark'}
    TransitionsEvent:
      type: object
      description: >-
        The transitions of the watched services since the last id, the newest first, and at most 1,000. Filters for instances do not apply.
        The first set of a watch without a position has none. A watch of all services also gets those of the cluster, if its token has
        `metrics`. The record of a crash loop arrives again with each exit, and no event removes those that it replaces.
      required: [event, data]
      properties:
        event: {type: string, const: transitions}
        id: {$ref: '#/components/schemas/Index'}
        data: {$ref: '#/components/schemas/TransitionList'}
    HelloEvent:
      type: object
      description: The first event of an acknowledging watch.
      required: [event, data]
      properties:
        event: {type: string, const: hello}
        data: {$ref: '#/components/schemas/Hello'}
    Delta:
      type: object
      required: [index, service, upserted, removed]
      properties:
        index: {$ref: '#/components/schemas/Index', description: The index of the last change of the service.}
        service: {$ref: '#/components/schemas/Name'}
        upserted: {type: array, items: {$ref: '#/components/schemas/Instance'}}
        removed:
          type: array
          items: {$ref: '#/components/schemas/Name'}
          description: The ids of instances that are gone or no longer match. Ignore those that you do not know.
        preserved: {$ref: '#/components/schemas/Preservation'}
    Bookmark:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        age: {$ref: '#/components/schemas/Duration', description: How stale the state of the node may be.}
        ack: {type: boolean, description: A drain waits until you acknowledge this event.}
        checksum:
          type: integer
          format: int64
          description: >-
            The sum modulo 2^32 of a 32-bit FNV-1a hash for each instance and policy. The hashed text has these fields, joined by spaces:
            `modify_index service id address port status` of an instance, and `modify_index service` of a policy.
    Hello:
      type: object
      required: [watch]
      properties:
        watch: {type: string, description: The id of the watch.}
    AckRequest:
      type: object
      required: [index]
      properties:
        index: {$ref: '#/components/schemas/Index', description: The id of the last event that the client has applied.}

    History:
      type: object
      required: [transitions]
      properties:
        transitions: {type: array, items: {$ref: '#/components/schemas/Transition'}}
    HistoryEventList:
      type: object
      required: [index, counts, summary, events]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        counts:
          type: object
          description: >-
            How many incidents, crashes and so on the whole period has, also beyond the limit, by the `kind` of their events. Each exit of
            a crash loop counts, and each released version counts once. `change`, `cluster` and kinds without events are left out.
          additionalProperties: {type: integer}
        summary: {type: string, description: 'The counts for people, as in `1 incident and 2 crashes`. Empty if there are none.'}
        events: {type: array, items: {$ref: '#/components/schemas/HistoryEvent'}}
        more: {type: boolean, description: 'Older events match too, but exceed the limit.'}
        complete_since: {$ref: '#/components/schemas/Time', description: Earlier events may be missing. Absent if none is missing since `since`.}
    HistoryEvent:
      type: object
      description: Transitions that belong together.
      required: [kind, message, time, end, transitions]
      properties:
        kind: {type: string, enum: [incident, failover, crash, unhealthy, rollback, release, cluster, change], description: 'See [the kinds](history.md#events).'}
        service: {$ref: '#/components/schemas/Name', description: Absent for a failed machine and for the cluster.}
        message:
          type: string
          description: >-
            A sentence for people, which begins with the service. Its wording may change, and it can contain text from clients. Scripts
            should read `transitions`.
        time: {$ref: '#/components/schemas/Time', description: When it began.}
        end: {$ref: '#/components/schemas/Time', description: 'When it ended, or when it was last recorded.'}
        ongoing: {type: boolean, description: 'An incident is still open, or the service is still served from another site.'}
        by: {type: string, description: 'A short name of the client. Absent if the registry has decided, or if the clients differ.'}
        transitions: {type: array, items: {$ref: '#/components/schemas/Transition'}, description: 'The first ten, the oldest first.'}
        more_transitions: {type: integer, description: How many are left out.}
    Incident:
      type: object
      description: A time in which [the calls to a service were failing](history.md#incidents). It names no caller.
      required: [ended, begin, end, calls, failed_calls]
      properties:
        ended: {type: boolean, description: 'An incident has two transitions: one while it is open, and one after its end.'}
        begin: {$ref: '#/components/schemas/Time', description: When the first failures were reported.}
        end: {$ref: '#/components/schemas/Time', description: 'When the last ones were, so far.'}
        calls: {type: integer, format: int64, description: An estimate of the calls between the first failure and the last.}
        failed_calls: {type: integer, format: int64}
        incomplete: {type: boolean, description: 'The leader was not running for a part of it, so the figures are lower bounds.'}
        calls_stopped: {type: boolean, description: It has ended because no more calls were reported.}
        result: {type: string, description: 'The main result of the failed tries at its beginning, such as `5xx`.'}
        version: {type: string, description: If the failures were those of one version.}
        instances: {type: array, items: {type: string}, description: If the failures were those of a few instances.}
    TransitionList:
      type: object
      required: [index, transitions]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        transitions: {type: array, items: {$ref: '#/components/schemas/Transition'}}
        more: {type: boolean, description: 'Older transitions match too, but exceed the limit.'}
        complete_since:
          $ref: '#/components/schemas/Time'
          description: From this time on, only updates of registrations and failed starts can be missing. Absent if none is missing since `since`.
    Transition:
      type: object
      description: >-
        One record of the [history](history.md). Of the fields `instance`, `policy`, `rollout`, `incident`, `failover` and `cluster`, it has
        exactly the one that `kind` names.
      required: [kind, index, term, time, message]
      properties:
        kind: {type: string, enum: [instance, policy, rollout, incident, failover, cluster]}
        service: {$ref: '#/components/schemas/Name', description: Absent for the cluster.}
        index: {$ref: '#/components/schemas/Index', description: The index of the log entry with the change.}
        term: {type: integer, format: int64, description: The Raft term of the leader.}
        time:
          $ref: '#/components/schemas/Time'
          description: By the clock of the leader. Two leaders may have different clocks, so order transitions by `index`.
        by: {$ref: '#/components/schemas/Origin', description: The client that has requested the change. Absent if the registry has decided.}
        message:
          type: string
          description: The other fields as a sentence for people. Its wording may change, and it can contain text from clients.
        instance: {$ref: '#/components/schemas/InstanceChange'}
        policy: {$ref: '#/components/schemas/PolicyChange'}
        rollout: {$ref: '#/components/schemas/RolloutChange'}
        incident: {$ref: '#/components/schemas/Incident'}
        failover: {$ref: '#/components/schemas/Failover'}
        cluster: {$ref: '#/components/schemas/ClusterChange'}
    Origin:
      type: object
      description: Who has sent a request. In a secure cluster, it has either a token or an operator.
      required: [address]
      properties:
        address: {type: string, description: The IP address of the client.}
        user_agent:
          type: string
          description: >-
            Up to 100 bytes of its `User-Agent`. `muster` and the Go SDK send the names of the application, the user and the host. A
            client can send any name.
        token: {type: string, description: The name of its token.}
        token_id: {type: string, description: The id of its token.}
        operator: {type: string, description: The name in its certificate.}
    InstanceChange:
      type: object
      description: |
        What has happened to an instance. `from` and `to` are equal if only the registration or the reason of a maintenance has changed, if
        the lease of an unhealthy instance has expired, or if a process has exited without ever being registered. In that last case they
        are `absent`, or the condition of an instance that another process has registered with the same id.

        | `rule` | meaning | further fields |
        | --- | --- | --- |
        | `registered` | a client has registered it | `new_process`, `new_version`, `changes` |
        | `deregistered` | a client has deregistered it | |
        | `exited` | its process has ended without being told to stop | `exit` |
        | `start_failed` | its process has ended before it was healthy | `exit` |
        | `reported` | a client has reported its health | `check`, `output` |
        | `maintenance` | a maintenance has begun, changed or ended | `reason`, `host` |
        | `lease_expired` | the `ttl` of its lease or of a check has run out | `check`, `period`, `since`, `seen_by` |
        | `lease_revived` | a heartbeat has arrived after that | `seen_by` |
        | `lease_reaped` | the `deregister_after` of its lease or of a check has run out | `check`, `period`, `seen_by` |
        | `check_passed` | a check has passed | `check`, `output`, `seen_by` |
        | `check_failed` | it responded that it is unhealthy, or refused the connection | `check`, `output`, `seen_by` |
        | `check_silent` | it did not respond | `check`, `output`, `seen_by` |
        | `check_not_run` | the check could not run, for example because its address is forbidden | `check`, `output`, `seen_by` |
        | `host` | a check of its [host](consul.md#both-apis) has changed | `check` |
        | `restored` | an operator has restored a backup | `changes` |
      required: [id, address, from, to, rule]
      properties:
        id: {$ref: '#/components/schemas/Name'}
        version: {type: string, description: 'Its `metadata.version`, shortened.'}
        address: {type: string}
        from: {$ref: '#/components/schemas/Condition'}
        to: {$ref: '#/components/schemas/Condition'}
        rule:
          type: string
          enum: [registered, deregistered, reported, maintenance, lease_expired, lease_revived, lease_reaped, check_passed, check_failed,
            check_silent, check_not_run, restored, host, exited, start_failed]
        new_process: {type: boolean, description: 'Another process has registered it, although the previous one had not deregistered.'}
        new_version:
          type: boolean
          description: >-
            The first instance of a release without a rollout: the history has instances of the service, but none with this version and no
            rollout of it.
        changes:
          type: array
          items: {$ref: '#/components/schemas/FieldChange'}
          description: How the registration differs from the one that it has replaced.
        check: {type: string, description: The name of the check. Absent for the instance as a whole.}
        output: {type: string, maxLength: 256, description: 'Of the check or the report, shortened.'}
        seen_by: {type: array, items: {type: string}, description: 'The nodes that observed the instance, if the registry decided.'}
        period: {$ref: '#/components/schemas/Duration', description: The `ttl` or the `deregister_after` that has run out.}
        since:
          type: string
          enum: [heartbeat, election, node_lost]
          description: >-
            When the `ttl` began: with the last heartbeat or report, with the election of the leader, or with the loss of the node that
            forwarded the last heartbeat.
        reason: {type: string, maxLength: 256, description: 'Of the maintenance, shortened.'}
        host: {type: string, description: If it is the maintenance of a host.}
        exit: {$ref: '#/components/schemas/RecordedExit'}
    Condition:
      type: string
      enum: [absent, healthy, unhealthy, unknown, maintenance]
      description: '`maintenance` applies with any status.'
    RecordedExit:
      description: >-
        A crash loop has one transition. If a process of the same id and version ends in the same way within six minutes, its transition
        replaces that of the previous exit, and those of the restart in between.
      allOf:
        - $ref: '#/components/schemas/Exit'
        - type: object
          required: [failed, count, first]
          properties:
            failed: {type: boolean, description: 'A signal has terminated the process, or its status is not 0.'}
            count: {type: integer, minimum: 1, description: How many exits the transition stands for.}
            first: {$ref: '#/components/schemas/Time', description: Of the first one. The transition has the time of the last one.}
    FieldChange:
      type: object
      description: A difference between two registrations of an instance, or between two policies.
      required: [field]
      properties:
        field:
          type: string
          description: The path of the field. `more` ends a list that was too long, and its `new` is the number of omitted changes.
          enum: [address, port, identity, zone, weight, lease.ttl, lease.deregister_after, checks, tags, metadata,
            access.enforce, sticky.header, sticky.cookie, pin_header, timeout, try_timeout, auto_rollout, retries, routes,
            split, access.allow, more]
        key:
          type: string
          description: >-
            The entry of `metadata`, `split`, `tags` or `access.allow`. An entry of the last two has the value `true`. In `split`, it is
            absent for the instances without a version.
        old:
          $ref: '#/components/schemas/FieldValue'
          description: Absent if the field or the entry was not set, and for `checks` and `routes`.
        new: {$ref: '#/components/schemas/FieldValue', description: Likewise.}
    FieldValue:
      description: A value with the type of its field. Strings are shortened to 48 bytes.
      oneOf: [{type: string}, {type: number}, {type: boolean}]
    PolicyChange:
      type: object
      description: What a client has done to a policy. It is empty if the policy was written without a change.
      properties:
        deleted: {type: boolean}
        changes: {type: array, items: {$ref: '#/components/schemas/FieldChange'}, description: Absent after a deletion.}
    RolloutChange:
      type: object
      description: A rollout has started, a version has got a verdict, or a rejected version is new again.
      required: [version, stage]
      properties:
        version: {type: string}
        stage:
          type: string
          enum: [started, retried, promoted, skipped, rolled_back]
          description: The last three are verdicts.
        reason: {$ref: '#/components/schemas/RolloutReason', description: Only with a verdict.}
    Failover:
      type: object
      description: The beginning or the end of a time in which a service was served from other sites.
      required: [ended, sites]
      properties:
        ended: {type: boolean}
        begin: {$ref: '#/components/schemas/Time', description: Absent if the history had lost the beginning before the end.}
        sites: {type: array, maxItems: 5, items: {type: string}, description: 'Of the first copies and, after the end, of the last ones.'}
        remote_only: {type: boolean, description: 'The history had no instance of the service at this site, so nothing has failed here.'}
    ClusterChange:
      type: object
      description: A node has started, or an operator has restored a backup. Only callers with the permission `metrics` see it.
      required: [action]
      properties:
        action: {type: string, enum: [node_started, restored], description: The other fields belong to `node_started`.}
        node: {type: string, description: The name of the node.}
        version: {type: string, description: Of Muster.}
        started_at: {$ref: '#/components/schemas/Time', description: By the clock of the node.}
        after_crash: {type: boolean, description: Its previous process did not shut down.}
    MissingNodes:
      type: array
      items: {type: string}
      description: The nodes that did not respond. Their data is missing.
    WatcherList:
      type: object
      required: [watchers, missing_nodes]
      properties:
        watchers:
          type: array
          items:
            type: object
            required: [name, count, node]
            properties:
              name: {type: string, description: 'The parameter `caller`, or else `ack`, or else the product in `User-Agent`.'}
              count: {type: integer}
              node: {type: string}
        missing_nodes: {$ref: '#/components/schemas/MissingNodes'}
    CallList:
      type: object
      required: [window, calls, services, missing_nodes]
      properties:
        window: {$ref: '#/components/schemas/Duration', description: The time that the figures cover. At least five intervals between reports.}
        calls: {type: array, items: {$ref: '#/components/schemas/CallSummary'}}
        services: {type: array, items: {$ref: '#/components/schemas/ServiceCalls'}}
        missing_nodes: {$ref: '#/components/schemas/MissingNodes'}
    CallSummary:
      type: object
      required: [from, to, rate, failed, failing, retries, p99]
      properties:
        from: {$ref: '#/components/schemas/Name'}
        to: {$ref: '#/components/schemas/Name'}
        rate:
          type: number
          description: >-
            Calls per second in the time that the reports cover. With several clients it is an estimate: up to 10% too low, and more in the
            first minutes of a pair.
        failed: {type: number, description: 'The share of calls that have failed after all retries, 0 to 1.'}
        failing: {type: boolean, description: At least 1% have failed.}
        retries: {type: number, description: 'The share of retries and hedged tries in all tries, 0 to 1.'}
        encrypted: {type: number, description: 'The share of calls with mutual TLS, up to 1. Missing if there are none.'}
        access: {$ref: '#/components/schemas/Verdict', description: The worst one among the clients with this name. Missing if the service has no access rules.}
        p99:
          $ref: '#/components/schemas/Duration'
          description: The 99th percentile of the latency, rounded up by at most 25%, from `100µs` to `1m40s`. `0s` if none was reported.
    ServiceCalls:
      type: object
      description: The calls of all callers to one service, and their tries. The first five figures mean the same as in a pair.
      required: [service, rate, failed, failing, retries, p99, results, versions, instances]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        rate: {type: number}
        failed: {type: number}
        failing: {type: boolean, description: At least 1% have failed.}
        retries: {type: number}
        p99: {$ref: '#/components/schemas/Duration'}
        results: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of tries with each result.}
        versions: {type: array, items: {$ref: '#/components/schemas/VersionTries'}, description: 'Beyond 20, the rarest are added up as `(other)`.'}
        instances: {type: array, items: {$ref: '#/components/schemas/InstanceFailures'}, description: 'At most 5, the worst first.'}
    VersionTries:
      type: object
      required: [version, tries, share, failed, failing, p99, results]
      properties:
        version: {type: string, description: Empty for instances without `metadata.version`.}
        tries: {type: integer, format: int64}
        share: {type: number, description: 'Of the tries at all versions, 0 to 1.'}
        failed: {type: number, description: 'The share of failed tries, 0 to 1.'}
        failing: {type: boolean, description: At least 1% have failed.}
        p99: {$ref: '#/components/schemas/Duration'}
        results: {type: object, additionalProperties: {type: integer, format: int64}, description: The number of tries with each result.}
    CallSeries:
      type: object
      required: [step, services, missing_nodes]
      properties:
        step: {$ref: '#/components/schemas/Duration', description: The period of a point.}
        services:
          type: object
          description: The points of each service, the oldest first. A step has no point if there were no calls, or their report is lost.
          additionalProperties: {type: array, items: {$ref: '#/components/schemas/CallPoint'}}
        missing_nodes: {$ref: '#/components/schemas/MissingNodes'}
    CallPoint:
      type: object
      required: [time, count, rate, failed, failing, p99]
      properties:
        time: {$ref: '#/components/schemas/Time', description: When the step begins.}
        count:
          type: number
          description: >-
            It can be a fraction. A report does not say when its calls were made, so they are spread evenly over its period, or over the
            minute for which a node has added them up.
        rate: {type: number, description: Calls per second.}
        failed: {type: number, description: 'The share of failed calls, 0 to 1.'}
        failing: {type: boolean, description: At least 1% have failed.}
        p99: {$ref: '#/components/schemas/Duration'}

    Cluster:
      type: object
      required: [id, term, commit_index, writes, nodes, failure_tolerance, elections]
      properties:
        id: {type: string, description: Empty before the node belongs to a cluster.}
        leader: {type: string, description: Its name. Absent if the node knows none.}
        leader_since:
          $ref: '#/components/schemas/Time'
          description: When the leader was elected, or since when the node has known none.
        term: {type: integer, format: int64}
        commit_index: {$ref: '#/components/schemas/Index', description: 'The index of the last write, not of Raft''s own entries.'}
        writes:
          type: object
          description: Whether writes through this node can succeed now.
          required: [available]
          properties:
            available: {type: boolean}
            reason:
              type: string
              description: >-
                What is wrong, and what to do. Writes that fail have the same reason in their `detail`. A node without a cluster says what
                it waits for. If writes are available, a reason means that this node can't reach the leader, and another node relays its
                writes.
        nodes: {type: array, items: {$ref: '#/components/schemas/Node'}}
        failure_tolerance:
          type: integer
          description: >-
            How many more voters may fail before writes fail. Only healthy voters count. 0 without a healthy leader.
        elections: {type: integer, format: int64, description: The number of new leaders that this node has seen since its start.}
        state_check:
          type: object
          description: >-
            The latest comparison of this node's state hash with those of the voters. The nodes compare them every 10 s. Absent before the
            first comparison.
          required: [index, time, nodes]
          properties:
            index: {$ref: '#/components/schemas/Index'}
            time: {$ref: '#/components/schemas/Time'}
            nodes: {type: array, items: {type: string}, description: 'This node, and the voters with the same hash.'}
    Node:
      type: object
      description: >-
        A member of the cluster. If it does not respond, its `state` is `unknown`, and `started_at` and the fields about its state hash and
        its disk are absent.
      required: [id, raft_id, peer, role, state, gossip_state, health, applied_index, elections]
      properties:
        id: {type: string, description: Its name. Two nodes may have the same one for a while.}
        raft_id: {type: string, description: Unique. It belongs to the data directory.}
        http: {type: string, description: The base URL of its API.}
        peer: {type: string}
        gossip: {type: string}
        dns: {type: string, description: The address on which it listens for DNS queries.}
        zone: {type: string}
        datacenter: {type: string}
        meta: {type: object, additionalProperties: {type: string}}
        version: {type: string}
        role: {type: string, enum: [voter, nonvoter]}
        state: {type: string, enum: [leader, follower, candidate, shutdown, unknown]}
        gossip_state: {type: string, enum: [alive, dead], description: Whether gossip lists it. This says nothing about its health.}
        health:
          type: string
          enum: [healthy, catching_up, unhealthy, stopped, unreachable]
          description: '[As the responding node sees it](../guides/monitoring.md#when-a-node-is-healthy).'
        problem: {type: string, description: 'Why the node is unhealthy, and what to do.'}
        tls:
          type: object
          description: What a secure node has last reported about its TLS directory. Only operators get it.
          required: [loaded_at, expires_at, ca_expires_at, gossip_keys]
          properties:
            loaded_at: {$ref: '#/components/schemas/Time', description: When it has loaded the certificates that it uses.}
            expires_at: {$ref: '#/components/schemas/Time', description: Of its own certificate.}
            ca_expires_at: {$ref: '#/components/schemas/Time', description: The first expiry among the CAs in its chain.}
            reload_error: {type: string, description: Why a changed file can't be used. The next start would fail.}
            gossip_keys: {type: array, items: {type: string}, description: Fingerprints of the keys. The first key encrypts.}
            services:
              type: object
              description: The CA for services, if the node has one.
              required: [issuer, trusted, expires_at]
              properties:
                issuer: {type: string, description: The fingerprint of the CA that signs.}
                trusted: {type: array, items: {type: string}, description: Those of all CAs in `services.crt`.}
                expires_at: {$ref: '#/components/schemas/Time', description: The first expiry in the chain of the issuer.}
        health_since: {$ref: '#/components/schemas/Time', description: Since when the node is stopped or unreachable.}
        applied_index: {$ref: '#/components/schemas/Index', description: 0 if it is unknown.}
        last_contact:
          $ref: '#/components/schemas/Duration'
          description: The time since it last had contact with the leader, or since its last response. Absent if it is unknown.
        elections: {type: integer, description: 'How many it has won, among the events that are kept.'}
        state_hash: {type: string, description: The hash of its state at `state_hash_index`.}
        state_hash_index: {$ref: '#/components/schemas/Index', description: Only hashes at the same index can be compared.}
        started_at: {$ref: '#/components/schemas/Time'}
        disk_free: {type: integer, format: int64, description: Bytes.}
        disk_size: {type: integer, format: int64, description: Bytes.}
        disk_reserve: {type: integer, format: int64, description: The free bytes below which it refuses writes.}
    ClusterAddresses:
      type: object
      required: [id, nodes]
      properties:
        id: {type: string}
        nodes:
          type: array
          items:
            type: object
            required: [http]
            properties:
              http: {type: string, description: The base URL of its API. Empty if it is unknown.}
    Self:
      type: object
      required: [id, raft_id, cluster_id, state, applied_index, state_hash, age, version, time]
      properties:
        id: {type: string, description: Its name.}
        raft_id: {type: string}
        cluster_id: {type: string}
        state: {type: string, enum: [leader, follower, candidate, shutdown]}
        applied_index: {$ref: '#/components/schemas/Index'}
        target_index:
          $ref: '#/components/schemas/Index'
          description: 'While it catches up after its start, the index that it must apply.'
        state_hash: {type: string, description: Nodes with the same `applied_index` have the same hash.}
        age: {$ref: '#/components/schemas/Duration', description: How stale its state may be.}
        version: {type: string}
        time: {$ref: '#/components/schemas/Time', description: By its clock.}
    Diagnosis:
      type: object
      required: [disk_free, disk_reserve, disk_full, disk_sync, links]
      properties:
        disk_free: {type: integer, format: int64, description: Bytes.}
        disk_reserve: {type: integer, format: int64, description: Bytes.}
        disk_full: {type: boolean, description: The node refuses writes.}
        disk_sync: {$ref: '#/components/schemas/Duration', description: The median time of a sync; 0 if the disk is full.}
        disk_error: {type: string, description: Why `disk_sync` could not be measured.}
        links:
          type: array
          items:
            type: object
            description: Another node, with an error for each port that this node does not reach.
            required: [id, raft_id]
            properties:
              id: {type: string}
              raft_id: {type: string}
              peer_error: {type: string}
              tls_failed: {type: boolean, description: A certificate is the cause of `peer_error`.}
              gossip_tcp_error: {type: string}
              gossip_udp_error: {type: string}
              alive: {type: boolean, description: "The other node runs: it responds to a probe, or has just called this node."}
    ClusterEventList:
      type: object
      required: [events]
      properties:
        events: {type: array, items: {$ref: '#/components/schemas/ClusterEvent'}}
    ClusterEvent:
      type: object
      description: |
        Something that the node that has run longest has seen since its start. The type decides the optional fields:

        | type | when | further fields |
        | --- | --- | --- |
        | `leader_elected` | once for each leader | `term`, `previous_leader`, `cause`: `transferred` with a `reason`, or `lost` |
        | `node_started` | a new process responds | `version`, `previous_version`, `last_seen`, `cause`: `after_stop`, or `after_crash` if no announcement of a stop has arrived |
        | `node_stopped` | the node has announced its stop | `version` |
        | `node_unreachable` | three requests in a row have failed, without an announced stop | `reason`, `last_seen` |
        | `node_reachable` | the same process responds again | |
        | `node_joined` | | |
        | `became_voter` | also after `lost_vote` | |
        | `lost_vote` | the node [stayed away](../guides/change-nodes.md#when-a-node-stays-away) | |
        | `node_removed` | | |

        The list begins with the starts of the nodes that were running, and with the election of their leader. These have no cause.
      required: [type, time, node, raft_id]
      properties:
        type:
          type: string
          enum: [leader_elected, node_started, node_stopped, node_unreachable, node_reachable, node_joined, became_voter, lost_vote,
            node_removed]
        time: {$ref: '#/components/schemas/Time', description: 'For a start or an election, by the clock of that node.'}
        term: {type: integer, format: int64}
        node: {type: string}
        raft_id: {type: string}
        cause: {type: string, enum: [transferred, lost, after_stop, after_crash]}
        reason: {type: string}
        version: {type: string}
        last_seen: {$ref: '#/components/schemas/Time', description: 'When the node, or its previous process, last responded.'}
        previous_leader: {type: string}
        previous_version: {type: string}
    InitClusterRequest:
      type: object
      properties:
        force: {type: boolean, description: 'Form a cluster even if a node has seen another one, which may have data.'}
    InitClusterResponse:
      type: object
      required: [id, voters]
      properties:
        id: {type: string}
        voters: {type: array, items: {type: string}}
    TransferRequest:
      type: object
      properties:
        to: {type: string, minLength: 1, description: The name or the Raft id of a voter. Omit it to let the leader choose.}
    TransferResponse:
      type: object
      required: [leader]
      properties:
        leader: {type: string}
    RemoveNodeResponse:
      type: object
      required: [id, raft_id]
      properties:
        id: {type: string}
        raft_id: {type: string}
    RestoreResponse:
      type: object
      required: [index, instances, services]
      properties:
        index: {$ref: '#/components/schemas/Index'}
        instances: {type: integer}
        services: {type: integer}
        rollouts_disabled:
          type: array
          items: {$ref: '#/components/schemas/Name'}
          description: >-
            The services that had automatic rollouts in the snapshot. The restore has disabled them, because the
            snapshot does not know which versions are good now.

    CertificateRequest:
      type: object
      required: [service, csr]
      properties:
        service: {$ref: '#/components/schemas/Name', description: 'Without `:` and `/`.'}
        csr:
          type: string
          description: >-
            A certificate request in the PEM format. Only its key is used: ECDSA, Ed25519, or RSA with 2048 to 4096 bits. A request with
            alternative names that the certificate would lack is refused.
    IssuedCertificate:
      type: object
      required: [chain, roots, expires_at]
      properties:
        chain: {type: string, description: 'The certificate and its intermediates, in the PEM format.'}
        roots: {type: string, description: 'All CAs that services trust, in the PEM format.'}
        expires_at: {$ref: '#/components/schemas/Time'}
    Access:
      type: object
      properties:
        allow: {type: array, maxItems: 256, items: {type: string}, description: 'Identities, and prefixes followed by `*`. At most 4 KiB together.'}
        enforce: {type: boolean, description: Refuse all other callers.}
    ListenerReport:
      type: object
      description: >-
        Who has connected to an instance. It replaces the previous report. It is dropped unless the caller has the permission `identity` on
        the service, and the instance has this registration ID.
      required: [service, id]
      properties:
        service: {$ref: '#/components/schemas/Name'}
        id: {$ref: '#/components/schemas/Name'}
        registration_id: {$ref: '#/components/schemas/RegistrationID'}
        period: {$ref: '#/components/schemas/Duration', description: For which the list is complete. At most 24h.}
        callers: {type: array, maxItems: 256, items: {$ref: '#/components/schemas/SeenCaller'}}
    SeenCaller:
      type: object
      description: Has either a name or an address.
      properties:
        name: {$ref: '#/components/schemas/Name', description: Its identity.}
        address: {type: string, description: The IP address of a caller without TLS.}
        age: {$ref: '#/components/schemas/Duration', description: Since it last had a connection. Missing if it is 0.}
        refused: {type: boolean, description: Each instance that knows the caller has refused its last connection. Missing if it is false.}
    Verdict:
      type: string
      enum: [allowed, would_be_refused, refused]
    CallerAccess:
      allOf:
        - $ref: '#/components/schemas/SeenCaller'
        - type: object
          required: [access]
          properties:
            access: {$ref: '#/components/schemas/Verdict'}
    ServiceAccess:
      allOf:
        - $ref: '#/components/schemas/Access'
        - type: object
          required: [service, callers, period, without_identity, not_reported, missing_nodes]
          properties:
            service: {$ref: '#/components/schemas/Name'}
            callers: {type: array, items: {$ref: '#/components/schemas/CallerAccess'}}
            period: {$ref: '#/components/schemas/Duration', description: The shortest time for which an instance knows all its callers.}
            without_identity: {type: array, items: {type: string}, description: The healthy instances that have no identity.}
            expired: {type: array, items: {type: string}, description: The instances with an identity and an expired lease. They may follow older rules.}
            exposed: {type: array, items: {type: string}, description: The instances whose application also listens on the network. Their metadata `muster.exposed` says where.}
            not_reported: {type: array, items: {type: string}, description: The healthy instances with an identity that have no recent report.}
            missing_nodes: {$ref: '#/components/schemas/MissingNodes'}

    Permissions:
      type: object
      description: A new token needs at least one of `read`, `write`, `identity`, `metrics`, `backup` and `operator`.
      properties:
        read: {$ref: '#/components/schemas/Patterns', description: Discover and watch these services.}
        write: {$ref: '#/components/schemas/Patterns', description: Change the instances of these services. Includes `read`.}
        identity: {$ref: '#/components/schemas/Patterns', description: Get certificates for these services. Missing if it is empty.}
        checks: {type: boolean, description: Register checks that the nodes run.}
        metrics: {type: boolean, description: Read the metrics and the events of the cluster.}
        backup: {type: boolean, description: Save snapshots.}
        operator: {type: boolean, description: Includes all other permissions.}
    Patterns:
      type: array
      items: {type: string, description: 'The name of a service, a prefix such as `pay*`, or `*`.'}
    Me:
      type: object
      required: [name, permissions]
      properties:
        name: {type: string}
        identity: {type: string, description: The token or the certificate in a secure cluster.}
        permissions: {$ref: '#/components/schemas/Permissions', description: Includes the permissions that others imply.}
    TokenID: {type: string, pattern: '^[0-9a-f]{16}$', description: The first digits of the SHA-256 of the secret.}
    Token:
      type: object
      description: >-
        Both times come from the clock of the node that received the request to create it. If that clock is wrong, the token expires that
        much too early or too late.
      required: [id, name, permissions, created_at]
      properties:
        id: {$ref: '#/components/schemas/TokenID'}
        name: {$ref: '#/components/schemas/Name'}
        permissions: {$ref: '#/components/schemas/Permissions'}
        created_at: {$ref: '#/components/schemas/Time'}
        expires_at: {$ref: '#/components/schemas/Time', description: Absent if the token does not expire.}
    CreateTokenRequest:
      type: object
      required: [name, permissions]
      properties:
        name:
          $ref: '#/components/schemas/Name'
          description: Identifies the client. Tokens with one name share idempotency keys and watches.
        permissions: {$ref: '#/components/schemas/Permissions', description: '`read` and `write` may have 256 patterns each.'}
        expires_in: {$ref: '#/components/schemas/Duration', description: At most 100 years. By default the token does not expire.}
    CreatedToken:
      allOf:
        - $ref: '#/components/schemas/Token'
        - type: object
          required: [secret]
          properties:
            secret: {type: string}
    TokenList:
      type: object
      required: [tokens]
      properties:
        tokens: {type: array, items: {$ref: '#/components/schemas/Token'}}
