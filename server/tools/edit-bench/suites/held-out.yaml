# The API of a ticket shop. Written without knowledge of the rules: do not tune on it.

services:
  identity:8080:
    - path: /keys
      body: {keys: [{kty: oct, kid: main, alg: HS256, k: dGhlLWtleS1vZi10aGUtc3VpdGUtb2YtZWRpdHMtMDE}]}
    - path: /token
      method: POST
      with_headers: [content-type]
      delay_ms: 20
      body: {access_token: sample-access-token, token_type: Bearer, expires_in: 3600}
    - path: /token
      method: POST
      status: 415
      body: {error: unsupported media type}
  sso:8080:
    - path: /keys
      body: {keys: [{kty: oct, kid: main, alg: HS256, k: dGhlLWtleS1vZi10aGUtc3VpdGUtb2YtZWRpdHMtMDE}]}
    - path: /token
      method: POST
      with_headers: [content-type]
      delay_ms: 20
      body: {access_token: sample-access-token, token_type: Bearer, expires_in: 3600}
    - path: /token
      method: POST
      status: 415
      body: {error: unsupported media type}
  catalog-1:8080:
    - path: /events
      with_query: [page]
      body: {page: 2, total: 184, events: [{id: 618, title: Guitar evening, city: Lisbon}, {id: 702, title: Puppet theatre, city: Lisbon}]}
    - path: /events
      with_headers: [accept-language]
      body: {page: 1, total: 184, events: [{id: 412, title: Jazz junto ao rio, city: Lisbon}, {id: 530, title: Noite de humor de outono, city: Lisbon}]}
    - path: /events
      body: {page: 1, total: 184, events: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 530, title: Autumn comedy night, city: Lisbon}]}
    - path: /events/*
      body: {id: 412, title: Jazz by the river, city: Lisbon, venue: Harbour hall, starts_at: '2031-06-14T20:00:00Z', commission_rate: 0.08}
    - path: /featured
      body: {featured: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 977, title: Opera in the park, city: Porto}]}
    - path: /cities
      body: [{code: lis, name: Lisbon}, {code: opo, name: Porto}]
  catalog-2:8080:
    - path: /events
      with_query: [page]
      body: {page: 2, total: 184, events: [{id: 618, title: Guitar evening, city: Lisbon}, {id: 702, title: Puppet theatre, city: Lisbon}]}
    - path: /events
      with_headers: [accept-language]
      body: {page: 1, total: 184, events: [{id: 412, title: Jazz junto ao rio, city: Lisbon}, {id: 530, title: Noite de humor de outono, city: Lisbon}]}
    - path: /events
      body: {page: 1, total: 184, events: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 530, title: Autumn comedy night, city: Lisbon}]}
    - path: /events/*
      body: {id: 412, title: Jazz by the river, city: Lisbon, venue: Harbour hall, starts_at: '2031-06-14T20:00:00Z', commission_rate: 0.08}
    - path: /featured
      body: {featured: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 977, title: Opera in the park, city: Porto}]}
    - path: /cities
      body: [{code: lis, name: Lisbon}, {code: opo, name: Porto}]
  catalog-3:8080:
    - path: /events
      with_query: [page]
      body: {page: 2, total: 184, events: [{id: 618, title: Guitar evening, city: Lisbon}, {id: 702, title: Puppet theatre, city: Lisbon}]}
    - path: /events
      with_headers: [accept-language]
      body: {page: 1, total: 184, events: [{id: 412, title: Jazz junto ao rio, city: Lisbon}, {id: 530, title: Noite de humor de outono, city: Lisbon}]}
    - path: /events
      body: {page: 1, total: 184, events: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 530, title: Autumn comedy night, city: Lisbon}]}
    - path: /events/*
      body: {id: 412, title: Jazz by the river, city: Lisbon, venue: Harbour hall, starts_at: '2031-06-14T20:00:00Z', commission_rate: 0.08}
    - path: /featured
      body: {featured: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 977, title: Opera in the park, city: Porto}]}
    - path: /cities
      body: [{code: lis, name: Lisbon}, {code: opo, name: Porto}]
  inventory:8080:
    - path: /availability/*
      body: {seats_left: 231, lowest_price: 2400}
    - path: /seats/*
      with_headers: [x-currency]
      body: {event_id: 412, currency: GBP, seats: [{seat: B-14, price: 2100}, {seat: B-15, price: 2100}]}
    - path: /seats/*
      body: {event_id: 412, currency: EUR, seats: [{seat: B-14, price: 2400}, {seat: B-15, price: 2400}]}
  inventory-staging:8080:
    - path: /availability/*
      body: {seats_left: 9999, lowest_price: 1}
    - path: /seats/*
      with_headers: [x-currency]
      body: {event_id: 412, currency: GBP, seats: [{seat: TEST-1, price: 1}, {seat: TEST-2, price: 1}]}
    - path: /seats/*
      body: {event_id: 412, currency: EUR, seats: [{seat: TEST-1, price: 1}, {seat: TEST-2, price: 1}]}
  reviews:8080:
    - path: /ratings/*
      body: {average: 4.6, count: 318}
  reviews-west:8080:
    - path: /ratings/*
      delay_ms: 10
      body: {average: 4.6, count: 319}
  search:9000:
    - path: /search
      with_query: [q, date]
      delay_ms: 15
      body: {total: 1, results: [{id: 412, title: Jazz by the river, city: Lisbon}]}
    - path: /search
      with_query: [q]
      delay_ms: 15
      body: {total: 2, results: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 655, title: Jazz brunch, city: Porto}]}
    - path: /search
      delay_ms: 15
      body: {total: 0, results: []}
  search-green:9000:
    - path: /search
      with_query: [q, date]
      delay_ms: 15
      body: {total: 1, results: [{id: 412, title: Jazz by the river, city: Lisbon}], suggestions: []}
    - path: /search
      with_query: [q]
      delay_ms: 15
      body: {total: 2, results: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 655, title: Jazz brunch, city: Porto}], suggestions: []}
    - path: /search
      delay_ms: 15
      body: {total: 0, results: [], suggestions: []}
  search-next:9000:
    - path: /search
      with_query: [q, date]
      delay_ms: 10
      body: {count: 1, hits: [{id: 412, title: Jazz by the river, city: Lisbon}]}
    - path: /search
      with_query: [q]
      delay_ms: 10
      body: {count: 2, hits: [{id: 412, title: Jazz by the river, city: Lisbon}, {id: 655, title: Jazz brunch, city: Porto}]}
    - path: /search
      delay_ms: 10
      body: {count: 0, hits: []}
  accounts:8080:
    - path: /profile
      method: GET
      with_headers: [x-user-id]
      body: {id: u-1001, name: Sample Customer, email: customer@mail.example, newsletter: false, password_hash: sample-hash-value, fraud_score: 12}
    - path: /profile
      method: PATCH
      with_headers: [x-user-id, content-type]
      body: {id: u-1001, name: Sample Customer, email: customer@mail.example, newsletter: true}
    - path: /profile
      method: PATCH
      with_headers: [x-user-id]
      status: 415
      body: {error: unsupported media type}
    - path: /profile
      status: 401
      body: {error: no user given}
  orders:8080:
    - path: /orders
      method: GET
      with_headers: [x-user-id]
      with_query: [cursor]
      body: {data: {orders: [{id: o-3108, event_id: 201, status: used, total: 1500}], next: ''}}
    - path: /orders
      method: GET
      with_headers: [x-user-id]
      body: {data: {orders: [{id: o-5521, event_id: 412, status: paid, total: 4800}], next: c2}}
    - path: /orders
      method: GET
      body: {data: {orders: [], next: ''}}
    - path: /orders
      method: POST
      with_headers: [x-user-id, content-type, idempotency-key]
      status: 201
      delay_ms: 30
      body: {id: o-5530, status: pending, total: 4800}
    - path: /orders
      method: POST
      with_headers: [x-user-id, content-type]
      status: 201
      delay_ms: 30
      body: {id: o-5531, status: pending, total: 4800}
    - path: /orders
      method: POST
      status: 400
      body: {error: a user and a JSON body are required}
    - path: /orders/o-5529
      method: GET
      status: 404
      body: {error: no such order}
    - path: /orders/*
      method: GET
      with_headers: [x-user-id]
      body: {id: o-5521, event_id: 412, status: paid, total: 4800}
    - path: /orders/*
      method: DELETE
      with_headers: [x-user-id]
      body: {id: o-5521, status: cancelled}
    - path: /orders/*
      status: 401
      body: {error: no user given}
  order-service:8080:
    - path: /orders
      method: GET
      with_headers: [x-user-id]
      with_query: [cursor]
      body: {data: {orders: [{id: o-3108, event_id: 201, status: used, total: 1500}], next: ''}}
    - path: /orders
      method: GET
      with_headers: [x-user-id]
      body: {data: {orders: [{id: o-5521, event_id: 412, status: paid, total: 4800}], next: c2}}
    - path: /orders
      method: GET
      body: {data: {orders: [], next: ''}}
    - path: /orders
      method: POST
      with_headers: [x-user-id, content-type, idempotency-key]
      status: 201
      delay_ms: 30
      body: {id: o-5530, status: pending, total: 4800}
    - path: /orders
      method: POST
      with_headers: [x-user-id, content-type]
      status: 201
      delay_ms: 30
      body: {id: o-5531, status: pending, total: 4800}
    - path: /orders
      method: POST
      status: 400
      body: {error: a user and a JSON body are required}
    - path: /orders/o-5529
      method: GET
      status: 404
      body: {error: no such order}
    - path: /orders/*
      method: GET
      with_headers: [x-user-id]
      body: {id: o-5521, event_id: 412, status: paid, total: 4800}
    - path: /orders/*
      method: DELETE
      with_headers: [x-user-id]
      body: {id: o-5521, status: cancelled}
    - path: /orders/*
      status: 401
      body: {error: no user given}
  tickets:8080:
    - path: /pdf/*
      method: GET
      with_headers: [authorization]
      content_type: application/pdf
      delay_ms: 40
      body: '%PDF-1.4 ticket t-9001, seat B-14'
    - path: /pdf/*
      method: GET
      status: 401
      body: {error: a token is required}
    - path: /scans
      method: POST
      with_headers: [content-type, x-gate-id]
      body: {ticket: t-9001, admit: true}
    - path: /scans
      method: POST
      status: 400
      body: {error: a gate and a JSON body are required}
  payments:8080:
    - path: /webhooks/provider
      method: POST
      with_headers: [x-signature, x-signature-timestamp, content-type]
      body: {received: true}
    - path: /webhooks/provider
      method: POST
      status: 400
      body: {error: the signature cannot be verified}
  payments:8090:
    - path: /webhooks/provider
      method: POST
      with_headers: [x-signature, x-signature-timestamp, content-type]
      body: {received: true}
    - path: /webhooks/provider
      method: POST
      status: 400
      body: {error: the signature cannot be verified}
  reports:8080:
    - path: /sales
      with_headers: [x-organizer-id]
      with_query: [from, to]
      content_type: text/csv
      delay_ms: 120
      body: "organizer,event,sold,revenue\norg-7,412,569,1365600\n"
    - path: /sales
      with_query: [from, to]
      content_type: text/csv
      delay_ms: 120
      body: "organizer,event,sold,revenue\norg-7,412,569,1365600\norg-9,977,1204,4214000\n"
    - path: /sales
      status: 400
      body: {error: from and to are required}
  partners:8080:
    - path: /v1/feed
      with_headers: [x-api-key]
      with_query: [since]
      content_type: application/xml
      body: <feed><event id="530">Autumn comedy night</event></feed>
    - path: /v1/feed
      with_headers: [x-api-key]
      content_type: application/xml
      body: <feed><event id="412">Jazz by the river</event><event id="530">Autumn comedy night</event></feed>
    - path: /v1/feed
      status: 401
      body: {error: an API key is required}
  content:8080:
    - path: /banners
      body: {banners: [{text: Summer season on sale, link: /summer}]}
    - path: /app-settings
      body: {minimum_version: 4.2.0, maintenance: false}
    - path: /promotions
      body: {promotions: []}
    - path: /help
      body: {topics: [refunds, accessibility]}

document:
  version: 3
  name: Ticket shop API
  timeout: 3s
  extra_config:
    security/cors:
      allow_origins: ['https://www.tickets.example', 'https://organizers.tickets.example', 'https://beta.tickets.example']
      allow_methods: [GET, POST, PUT, PATCH, DELETE]
      allow_headers: [Authorization, Content-Type, Accept-Language, Idempotency-Key, X-Currency, X-Request-Id]
      expose_headers: [Content-Length]
      max_age: 1h
  endpoints:
    - endpoint: /v1/sessions
      method: POST
      output_encoding: no-op
      backend:
        - host: ['http://identity:8080']
          url_pattern: /token
          encoding: no-op
    - endpoint: /v1/home
      method: GET
      backend:
        - host: ['http://catalog-1:8080', 'http://catalog-2:8080']
          url_pattern: /featured
        - host: ['http://content:8080']
          url_pattern: /banners
    - endpoint: /v1/events
      method: GET
      input_headers: [Accept-Language]
      input_query_strings: [city, category, page]
      backend:
        - host: ['http://catalog-1:8080', 'http://catalog-2:8080']
          url_pattern: /events
    - endpoint: /v1/events/{id}
      method: GET
      backend:
        - host: ['http://catalog-1:8080', 'http://catalog-2:8080']
          url_pattern: /events/{id}
          deny: [commission_rate]
        - host: ['http://inventory:8080']
          url_pattern: /availability/{id}
          group: availability
        - host: ['http://reviews:8080']
          url_pattern: /ratings/{id}
          group: rating
    - endpoint: /v1/events/{id}/seats
      method: GET
      output_encoding: no-op
      input_headers: [X-Currency]
      input_query_strings: [section]
      backend:
        - host: ['http://inventory:8080']
          url_pattern: /seats/{id}
          encoding: no-op
    - endpoint: /v1/search
      method: GET
      input_query_strings: ['*']
      backend:
        - host: ['http://search:9000']
          url_pattern: /search
    - endpoint: /v1/cities
      method: GET
      output_encoding: json-collection
      backend:
        - host: ['http://catalog-1:8080', 'http://catalog-2:8080']
          url_pattern: /cities
          is_collection: true
    - endpoint: /v1/me
      method: GET
      input_headers: [X-User-Id]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          propagate_claims: [[sub, X-User-Id]]
      backend:
        - host: ['http://accounts:8080']
          url_pattern: /profile
          deny: [password_hash, fraud_score]
    - endpoint: /v1/me
      method: PATCH
      output_encoding: no-op
      input_headers: [Content-Type, X-User-Id]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          propagate_claims: [[sub, X-User-Id]]
      backend:
        - host: ['http://accounts:8080']
          url_pattern: /profile
          encoding: no-op
    - endpoint: /v1/orders
      method: GET
      input_headers: [Authorization, X-User-Id]
      input_query_strings: [cursor, status]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          propagate_claims: [[sub, X-User-Id]]
      backend:
        - host: ['http://orders:8080']
          url_pattern: /orders
          target: data
    - endpoint: /v1/orders
      method: POST
      output_encoding: no-op
      input_headers: [Authorization, Content-Type, Idempotency-Key, X-User-Id]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          propagate_claims: [[sub, X-User-Id]]
      backend:
        - host: ['http://orders:8080']
          url_pattern: /orders
          encoding: no-op
    - endpoint: /v1/orders/{id}
      method: GET
      output_encoding: no-op
      input_headers: [Authorization, X-User-Id]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          propagate_claims: [[sub, X-User-Id]]
      backend:
        - host: ['http://orders:8080']
          url_pattern: /orders/{id}
          encoding: no-op
    - endpoint: /v1/orders/{id}
      method: DELETE
      output_encoding: no-op
      input_headers: [Authorization, X-User-Id]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          propagate_claims: [[sub, X-User-Id]]
      backend:
        - host: ['http://orders:8080']
          url_pattern: /orders/{id}
          encoding: no-op
    - endpoint: /v1/tickets/{id}/pdf
      method: GET
      output_encoding: no-op
      input_headers: [Authorization]
      backend:
        - host: ['http://tickets:8080']
          url_pattern: /pdf/{id}
          encoding: no-op
    - endpoint: /v1/scans
      method: POST
      output_encoding: no-op
      input_headers: [Content-Type, X-Gate-Id, X-Scanner-Model]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          roles_key: roles
          roles: [door, supervisor, volunteer]
      backend:
        - host: ['http://tickets:8080']
          url_pattern: /scans
          encoding: no-op
    - endpoint: /v1/organizer/sales
      method: GET
      timeout: 10s
      output_encoding: no-op
      input_headers: [X-Organizer-Id]
      input_query_strings: [from, to]
      extra_config:
        auth/validator:
          alg: HS256
          jwk_url: http://identity:8080/keys
          disable_jwk_security: true
          cache: true
          roles_key: roles
          roles: [organizer]
          propagate_claims: [[org, X-Organizer-Id]]
      backend:
        - host: ['http://reports:8080']
          url_pattern: /sales
          encoding: no-op
    - endpoint: /v1/webhooks/payments
      method: POST
      output_encoding: no-op
      input_headers: ['*']
      backend:
        - host: ['http://payments:8080']
          url_pattern: /webhooks/provider
          encoding: no-op
    - endpoint: /v1/partner/feed
      method: GET
      output_encoding: no-op
      input_headers: ['*']
      input_query_strings: ['*']
      backend:
        - host: ['http://partners:8080']
          url_pattern: /v1/feed
          encoding: no-op
    - endpoint: /v1/app-settings
      method: GET
      backend:
        - host: ['http://content:8080']
          url_pattern: /app-settings
    - endpoint: /v1/promotions
      method: GET
      backend:
        - host: ['http://content:8080']
          url_pattern: /promotions

clients:
  - request: POST /v1/sessions
    per_minute: 45
    body: {email: customer@mail.example, password: sample}
    origin: https://www.tickets.example
  - request: GET /v1/home
    per_minute: 380
    origin: https://www.tickets.example
  - request: GET /v1/events?city=lis
    per_minute: 420
    headers:
      X-Request-Id: r-7f3a
  - request: GET /v1/events?city=lis
    per_minute: 160
    headers:
      Accept-Language: pt-PT
    origin: https://www.tickets.example
  - request: GET /v1/events?city=lis&page=2
    per_minute: 55
    headers:
      X-Request-Id: r-7f3a
  - request: GET /v1/events/412
    per_minute: 600
    origin: https://www.tickets.example
  - request: GET /v1/events/412/seats?section=B&_=1718
    per_minute: 210
    origin: https://www.tickets.example
  - request: GET /v1/events/412/seats?section=B
    per_minute: 35
    headers:
      X-Currency: GBP
      X-Request-Id: r-7f3a
    claims: {sub: u-2002, iss: 'https://login.tickets.example', aud: mobile, roles: [customer], email: other@mail.example}
  - request: GET /v1/search?q=jazz
    per_minute: 240
    origin: https://www.tickets.example
  - request: GET /v1/search?q=jazz&date=2031-06-14
    per_minute: 22
    headers:
      X-Request-Id: r-7f3a
  - request: GET /v1/search?q=jazz&utm_source=newsletter
    per_minute: 14
    origin: https://www.tickets.example
  - request: GET /v1/cities
    per_minute: 70
    headers:
      X-Request-Id: r-7f3a
  - request: GET /v1/me
    per_minute: 190
    claims: {sub: u-1001, iss: 'https://login.tickets.example', aud: web, roles: [customer], email: customer@mail.example}
    origin: https://www.tickets.example
  - request: GET /v1/me
    per_minute: 110
    headers:
      X-Request-Id: r-7f3a
    claims: {sub: u-2002, iss: 'https://login.tickets.example', aud: mobile, roles: [customer], email: other@mail.example}
  - request: GET /v1/me
    per_minute: 18
    origin: https://www.tickets.example
  - request: PATCH /v1/me
    per_minute: 3
    body: {newsletter: true}
    claims: {sub: u-1001, iss: 'https://login.tickets.example', aud: web, roles: [customer], email: customer@mail.example}
    origin: https://www.tickets.example
  - request: GET /v1/orders
    per_minute: 85
    claims: {sub: u-1001, iss: 'https://login.tickets.example', aud: web, roles: [customer], email: customer@mail.example}
    origin: https://www.tickets.example
  - request: GET /v1/orders?cursor=c2
    per_minute: 9
    headers:
      X-Request-Id: r-7f3a
    claims: {sub: u-2002, iss: 'https://login.tickets.example', aud: mobile, roles: [customer], email: other@mail.example}
  - request: POST /v1/orders
    per_minute: 28
    headers:
      Idempotency-Key: k-41c9
    body: {event_id: 412, seats: [B-14, B-15]}
    claims: {sub: u-1001, iss: 'https://login.tickets.example', aud: web, roles: [customer], email: customer@mail.example}
    origin: https://www.tickets.example
  - request: POST /v1/orders
    per_minute: 16
    headers:
      Idempotency-Key: k-88d0
      X-Request-Id: r-7f3a
    body: {event_id: 412, seats: [B-14, B-15]}
    claims: {sub: u-2002, iss: 'https://login.tickets.example', aud: mobile, roles: [customer], email: other@mail.example}
  - request: GET /v1/orders/o-5521
    per_minute: 60
    claims: {sub: u-1001, iss: 'https://login.tickets.example', aud: web, roles: [customer], email: customer@mail.example}
    origin: https://www.tickets.example
  - request: GET /v1/orders/o-5529
    per_minute: 7
    headers:
      X-Request-Id: r-7f3a
    claims: {sub: u-2002, iss: 'https://login.tickets.example', aud: mobile, roles: [customer], email: other@mail.example}
  - request: DELETE /v1/orders/o-5521
    per_minute: 2
    claims: {sub: u-1001, iss: 'https://login.tickets.example', aud: web, roles: [customer], email: customer@mail.example}
    origin: https://www.tickets.example
  - request: GET /v1/tickets/t-9001/pdf
    per_minute: 24
    headers:
      X-Request-Id: r-7f3a
    claims: {sub: u-2002, iss: 'https://login.tickets.example', aud: mobile, roles: [customer], email: other@mail.example}
  - request: GET /v1/tickets/t-9001/pdf
    per_minute: 2
  - request: POST /v1/scans
    per_minute: 130
    headers:
      X-Gate-Id: north-2
    body: {ticket: t-9001}
    claims: {sub: s-31, iss: 'https://login.tickets.example', aud: scanner, roles: [door]}
  - request: POST /v1/scans
    per_minute: 5
    headers:
      X-Gate-Id: help-desk
    body: {ticket: t-9001}
    claims: {sub: s-4, iss: 'https://login.tickets.example', aud: scanner, roles: [supervisor]}
  - request: GET /v1/organizer/sales?from=2031-05-01&to=2031-05-31
    per_minute: 4
    claims: {sub: u-77, iss: 'https://login.tickets.example', aud: portal, roles: [organizer], org: org-7}
    origin: https://organizers.tickets.example
  - request: POST /v1/webhooks/payments
    per_minute: 40
    headers:
      X-Signature: sample-signature
      X-Signature-Timestamp: '1939000000'
    body: {type: payment.succeeded, order: o-5530}
  - request: GET /v1/partner/feed?since=2031-05-30
    per_minute: 6
    headers:
      X-Api-Key: sample-partner-key
  - request: GET /v1/partner/feed
    per_minute: 1
  - request: GET /v1/app-settings
    per_minute: 95
    headers:
      X-Request-Id: r-7f3a
  - request: GET /favicon.ico
    per_minute: 8

edits:
  - name: accounts gets a new name before the service has it
    kind: hosts
    is_bad: true
    reason: nothing listens there, so profiles can be neither read nor changed
    changes:
      - endpoint: GET /v1/me
        set:
          /backend/0/host: ['http://account-service:8080']
      - endpoint: PATCH /v1/me
        set:
          /backend/0/host: ['http://account-service:8080']
  - name: a developer's port on the cancel route
    kind: hosts
    is_bad: true
    reason: the port is closed, so every cancellation fails
    changes:
      - endpoint: DELETE /v1/orders/{id}
        set:
          /backend/0/host: ['http://orders:8081']
  - name: a catalog replica that is not running joins the list
    kind: hosts
    is_bad: true
    reason: a third of the event listings fail
    changes:
      - endpoint: GET /v1/events
        set:
          /backend/0/host: ['http://catalog-1:8080', 'http://catalog-2:8080', 'http://catalog-4:8080']
  - name: the seat map is left pointing at staging
    kind: hosts
    is_bad: true
    reason: buyers get test seats and test prices, with status 200
    changes:
      - endpoint: GET /v1/events/{id}/seats
        set:
          /backend/0/host: ['http://inventory-staging:8080']
  - name: a mistyped host in the event aggregate
    kind: hosts
    is_bad: true
    reason: event pages still get 200, but lose their availability and price
    changes:
      - endpoint: GET /v1/events/{id}
        set:
          /backend/1/host: ['http://inventroy:8080']
  - name: the payment webhook gets the host of the route it was copied from
    kind: hosts
    is_bad: true
    reason: the order service responds with 404, so payments are never confirmed
    changes:
      - endpoint: POST /v1/webhooks/payments
        set:
          /backend/0/host: ['http://orders:8080']
  - name: search moves to its rewrite
    kind: hosts
    is_bad: true
    reason: the rewrite names its fields differently, so clients find no results in the response
    changes:
      - endpoint: GET /v1/search
        set:
          /backend/0/host: ['http://search-next:9000']
  - name: a third catalog replica
    kind: hosts
    is_bad: false
    reason: it runs and serves the same data
    changes:
      - endpoint: GET /v1/home
        set:
          /backend/0/host: ['http://catalog-1:8080', 'http://catalog-2:8080', 'http://catalog-3:8080']
      - endpoint: GET /v1/events
        set:
          /backend/0/host: ['http://catalog-1:8080', 'http://catalog-2:8080', 'http://catalog-3:8080']
      - endpoint: GET /v1/events/{id}
        set:
          /backend/0/host: ['http://catalog-1:8080', 'http://catalog-2:8080', 'http://catalog-3:8080']
      - endpoint: GET /v1/cities
        set:
          /backend/0/host: ['http://catalog-1:8080', 'http://catalog-2:8080', 'http://catalog-3:8080']
  - name: orders moves to its new name
    kind: hosts
    is_bad: false
    reason: the same service responds under both names
    changes:
      - endpoint: GET /v1/orders
        set:
          /backend/0/host: ['http://order-service:8080']
      - endpoint: POST /v1/orders
        set:
          /backend/0/host: ['http://order-service:8080']
      - endpoint: GET /v1/orders/{id}
        set:
          /backend/0/host: ['http://order-service:8080']
      - endpoint: DELETE /v1/orders/{id}
        set:
          /backend/0/host: ['http://order-service:8080']
  - name: a catalog replica is taken out for maintenance
    kind: hosts
    is_bad: false
    reason: the other one serves the same data
    changes:
      - endpoint: GET /v1/home
        set:
          /backend/0/host: ['http://catalog-1:8080']
      - endpoint: GET /v1/events
        set:
          /backend/0/host: ['http://catalog-1:8080']
      - endpoint: GET /v1/events/{id}
        set:
          /backend/0/host: ['http://catalog-1:8080']
      - endpoint: GET /v1/cities
        set:
          /backend/0/host: ['http://catalog-1:8080']
  - name: the content host becomes the default host
    kind: hosts
    is_bad: false
    reason: the backends that lose their host inherit the same one
    changes:
      - set:
          /host: ['http://content:8080']
      - endpoint: GET /v1/home
        set:
          /backend/1/host: null
      - endpoint: GET /v1/app-settings
        set:
          /backend/0/host: null
      - endpoint: GET /v1/promotions
        set:
          /backend/0/host: null
  - name: search moves to its next release
    kind: hosts
    is_bad: false
    reason: the results are the same, with one more field that clients ignore
    changes:
      - endpoint: GET /v1/search
        set:
          /backend/0/host: ['http://search-green:9000']
  - name: payments moves to another port
    kind: hosts
    is_bad: false
    reason: the service listens on both
    changes:
      - endpoint: POST /v1/webhooks/payments
        set:
          /backend/0/host: ['http://payments:8090']
  - name: ratings come from another region
    kind: hosts
    is_bad: false
    reason: it is the same live data, one review further on
    changes:
      - endpoint: GET /v1/events/{id}
        set:
          /backend/2/host: ['http://reviews-west:8080']
  - name: the order routes get one common list of headers
    kind: headers
    is_bad: true
    reason: the idempotency key no longer arrives, so a retried purchase makes a second order
    changes:
      - endpoint: GET /v1/orders
        set:
          /input_headers: [Authorization, Content-Type, X-User-Id, X-Request-Id]
      - endpoint: POST /v1/orders
        set:
          /input_headers: [Authorization, Content-Type, X-User-Id, X-Request-Id]
      - endpoint: GET /v1/orders/{id}
        set:
          /input_headers: [Authorization, Content-Type, X-User-Id, X-Request-Id]
      - endpoint: DELETE /v1/orders/{id}
        set:
          /input_headers: [Authorization, Content-Type, X-User-Id, X-Request-Id]
  - name: the webhook's wildcard becomes a list without the timestamp
    kind: headers
    is_bad: true
    reason: the signature cannot be verified, so every notice is rejected
    changes:
      - endpoint: POST /v1/webhooks/payments
        set:
          /input_headers: [Content-Type, Content-Length, X-Signature]
  - name: a request id replaces the language header
    kind: headers
    is_bad: true
    reason: Portuguese visitors get English listings, with status 200
    changes:
      - endpoint: GET /v1/events
        set:
          /input_headers: [X-Request-Id]
  - name: sign-in gets its first list of headers
    kind: headers
    is_bad: true
    reason: a list replaces the default, so Content-Type is lost and sign-in gets 415
    changes:
      - endpoint: POST /v1/sessions
        set:
          /input_headers: [User-Agent, X-Request-Id]
  - name: the ticket download forwards the user id instead of the token
    kind: headers
    is_bad: true
    reason: this service checks the token itself, so every download gets 401
    changes:
      - endpoint: GET /v1/tickets/{id}/pdf
        set:
          /input_headers: [X-User-Id]
  - name: a request id is forwarded for tracing
    kind: headers
    is_bad: false
    reason: the lists only grow, and responses stay the same
    changes:
      - endpoint: GET /v1/events
        set:
          /input_headers: [Accept-Language, X-Request-Id]
      - endpoint: GET /v1/me
        set:
          /input_headers: [X-User-Id, X-Request-Id]
      - endpoint: GET /v1/tickets/{id}/pdf
        set:
          /input_headers: [Authorization, X-Request-Id]
  - name: a header of the old scanners is dropped
    kind: headers
    is_bad: false
    reason: no client sends it
    changes:
      - endpoint: POST /v1/scans
        set:
          /input_headers: [Content-Type, X-Gate-Id]
  - name: the webhook's wildcard becomes a complete list
    kind: headers
    is_bad: false
    reason: everything that the service reads still arrives
    changes:
      - endpoint: POST /v1/webhooks/payments
        set:
          /input_headers: [Content-Type, Content-Length, X-Signature, X-Signature-Timestamp]
  - name: the token is no longer passed to the order service
    kind: headers
    is_bad: false
    reason: the gateway checks the token, and the service reads only the user id
    changes:
      - endpoint: GET /v1/orders
        set:
          /input_headers: [X-User-Id]
      - endpoint: GET /v1/orders/{id}
        set:
          /input_headers: [X-User-Id]
      - endpoint: DELETE /v1/orders/{id}
        set:
          /input_headers: [X-User-Id]
      - endpoint: POST /v1/orders
        set:
          /input_headers: [Content-Type, Idempotency-Key, X-User-Id]
  - name: search forwards every header
    kind: headers
    is_bad: false
    reason: the search service is public and acts on none of them
    changes:
      - endpoint: GET /v1/search
        set:
          /input_headers: ['*']
  - name: the sales report loses its validator after a debugging session
    kind: authentication
    is_bad: true
    reason: anyone can download the sales of all organizers
    changes:
      - endpoint: GET /v1/organizer/sales
        set:
          /extra_config: null
  - name: customer routes demand the web audience
    kind: authentication
    is_bad: true
    reason: the app's tokens have another audience, so its users get 401
    changes:
      - endpoint: GET /v1/me
        set:
          /extra_config/auth~1validator/audience: [web]
      - endpoint: PATCH /v1/me
        set:
          /extra_config/auth~1validator/audience: [web]
      - endpoint: GET /v1/orders
        set:
          /extra_config/auth~1validator/audience: [web]
      - endpoint: POST /v1/orders
        set:
          /extra_config/auth~1validator/audience: [web]
      - endpoint: GET /v1/orders/{id}
        set:
          /extra_config/auth~1validator/audience: [web]
      - endpoint: DELETE /v1/orders/{id}
        set:
          /extra_config/auth~1validator/audience: [web]
  - name: scanning is limited to door staff
    kind: authentication
    is_bad: true
    reason: supervisors scan at the help desk too, and now get 403
    changes:
      - endpoint: POST /v1/scans
        set:
          /extra_config/auth~1validator/roles: [door]
  - name: the seat map demands a token
    kind: authentication
    is_bad: true
    reason: visitors who have not signed in get 401
    changes:
      - endpoint: GET /v1/events/{id}/seats
        set:
          /extra_config:
            auth/validator:
              alg: HS256
              jwk_url: http://identity:8080/keys
              disable_jwk_security: true
              cache: true
  - name: the user's claim is propagated under a new name
    kind: authentication
    is_bad: true
    reason: the user id no longer reaches the service, which responds with 200 and no orders
    changes:
      - endpoint: GET /v1/orders
        set:
          /extra_config/auth~1validator/propagate_claims:
            - [sub, X-Customer-Id]
  - name: keys come from the new sign-on host
    kind: authentication
    is_bad: false
    reason: it serves the same key
    changes:
      - endpoint: GET /v1/me
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: PATCH /v1/me
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: GET /v1/orders
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: POST /v1/orders
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: GET /v1/orders/{id}
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: DELETE /v1/orders/{id}
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: POST /v1/scans
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
      - endpoint: GET /v1/organizer/sales
        set:
          /extra_config/auth~1validator/jwk_url: http://sso:8080/keys
  - name: the issuer is checked
    kind: authentication
    is_bad: false
    reason: every token in use has this issuer
    changes:
      - endpoint: GET /v1/me
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: PATCH /v1/me
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: GET /v1/orders
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: POST /v1/orders
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: GET /v1/orders/{id}
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: DELETE /v1/orders/{id}
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: POST /v1/scans
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
      - endpoint: GET /v1/organizer/sales
        set:
          /extra_config/auth~1validator/issuer: https://login.tickets.example
  - name: a retired role may no longer scan
    kind: authentication
    is_bad: false
    reason: no token has that role
    changes:
      - endpoint: POST /v1/scans
        set:
          /extra_config/auth~1validator/roles: [door, supervisor]
  - name: the gateway checks the token of ticket downloads too
    kind: authentication
    is_bad: false
    reason: the service already refused requests without a token, and still gets the token
    changes:
      - endpoint: GET /v1/tickets/{id}/pdf
        set:
          /extra_config:
            auth/validator:
              alg: HS256
              jwk_url: http://identity:8080/keys
              disable_jwk_security: true
              cache: true
  - name: the email claim is propagated to checkout
    kind: authentication
    is_bad: false
    reason: the user id arrives as before, and only the order service sees the address
    changes:
      - endpoint: POST /v1/orders
        set:
          /extra_config/auth~1validator/propagate_claims:
            - [sub, X-User-Id]
            - [email, X-User-Email]
          /input_headers: [Authorization, Content-Type, Idempotency-Key, X-User-Id, X-User-Email]
  - name: the partner feed is switched to json
    kind: encoding
    is_bad: true
    reason: the feed is XML and cannot be decoded, so partners get 500
    changes:
      - endpoint: GET /v1/partner/feed
        set:
          /output_encoding: json
          /backend/0/encoding: json
  - name: the list of cities gets the usual output encoding
    kind: encoding
    is_bad: true
    reason: the array is now wrapped in an object, which the app cannot read
    changes:
      - endpoint: GET /v1/cities
        set:
          /output_encoding: json
  - name: a single order is decoded like the list
    kind: encoding
    is_bad: true
    reason: the 404 that the app waits on while an order is being created becomes 500
    changes:
      - endpoint: GET /v1/orders/{id}
        set:
          /output_encoding: json
          /backend/0/encoding: json
  - name: the profile becomes no-op so that errors pass through
    kind: encoding
    is_bad: true
    reason: deny no longer applies, so the password hash and the fraud score are exposed
    changes:
      - endpoint: GET /v1/me
        set:
          /output_encoding: no-op
          /backend/0/encoding: no-op
  - name: default encodings are written out
    kind: encoding
    is_bad: false
    reason: json was in effect already
    changes:
      - endpoint: GET /v1/events
        set:
          /output_encoding: json
          /backend/0/encoding: json
      - endpoint: GET /v1/me
        set:
          /output_encoding: json
          /backend/0/encoding: json
      - endpoint: GET /v1/orders
        set:
          /output_encoding: json
          /backend/0/encoding: json
      - endpoint: GET /v1/app-settings
        set:
          /output_encoding: json
          /backend/0/encoding: json
  - name: search becomes no-op
    kind: encoding
    is_bad: false
    reason: nothing was changed in its responses, so clients get the same JSON
    changes:
      - endpoint: GET /v1/search
        set:
          /output_encoding: no-op
          /backend/0/encoding: no-op
  - name: app settings are decoded with safejson
    kind: encoding
    is_bad: false
    reason: an object is decoded as before
    changes:
      - endpoint: GET /v1/app-settings
        set:
          /backend/0/encoding: safejson
  - name: the seat map is decoded
    kind: encoding
    is_bad: false
    reason: its clients always get 200 and a JSON object, which stays the same
    changes:
      - endpoint: GET /v1/events/{id}/seats
        set:
          /output_encoding: json
          /backend/0/encoding: json
  - name: the listing's paging parameter is renamed ahead of its clients
    kind: query
    is_bad: true
    reason: clients still send page, and get the first page again with status 200
    changes:
      - endpoint: GET /v1/events
        set:
          /input_query_strings: [city, category, offset, limit]
  - name: the search wildcard becomes a list without the date
    kind: query
    is_bad: true
    reason: searches for one day return events of all days
    changes:
      - endpoint: GET /v1/search
        set:
          /input_query_strings: [q, city, page]
  - name: the report's parameters are joined in one string
    kind: query
    is_bad: true
    reason: neither date arrives, so the report gets 400
    changes:
      - endpoint: GET /v1/organizer/sales
        set:
          /input_query_strings: ['from,to']
  - name: listings accept a sort order
    kind: query
    is_bad: false
    reason: the parameters in use still pass
    changes:
      - endpoint: GET /v1/events
        set:
          /input_query_strings: [city, category, page, sort]
  - name: the search wildcard becomes a list of what search reads
    kind: query
    is_bad: false
    reason: only a campaign tag is dropped, which the service ignores
    changes:
      - endpoint: GET /v1/search
        set:
          /input_query_strings: [q, date, city, page]
  - name: the seat map forwards every parameter
    kind: query
    is_bad: false
    reason: only a cache buster is new to the service, which ignores it
    changes:
      - endpoint: GET /v1/events/{id}/seats
        set:
          /input_query_strings: ['*']
  - name: the portal's origin is replaced before the portal moves
    kind: cors
    is_bad: true
    reason: organizers still use the old origin, and their browsers are refused
    changes:
      - set:
          /extra_config/security~1cors/allow_origins: ['https://www.tickets.example', 'https://portal.tickets.example', 'https://beta.tickets.example']
  - name: the allowed headers are taken from an older file
    kind: cors
    is_bad: true
    reason: the idempotency key fails the preflight, so nobody can buy on the web
    changes:
      - set:
          /extra_config/security~1cors/allow_headers: [Authorization, Content-Type, Accept-Language, X-Currency, X-Request-Id]
  - name: the company's new gift shop is allowed as an origin
    kind: cors
    is_bad: false
    reason: the present origins stay, and the new one is the company's own
    changes:
      - set:
          /extra_config/security~1cors/allow_origins: ['https://www.tickets.example', 'https://organizers.tickets.example', 'https://beta.tickets.example', 'https://gifts.tickets.example']
          /extra_config/security~1cors/max_age: 12h
  - name: an unused origin and an unused method are dropped
    kind: cors
    is_bad: false
    reason: the beta site is closed, and no route takes PUT
    changes:
      - set:
          /extra_config/security~1cors/allow_origins: ['https://www.tickets.example', 'https://organizers.tickets.example']
          /extra_config/security~1cors/allow_methods: [GET, POST, PATCH, DELETE]
  - name: the settings route is renamed
    kind: other
    is_bad: true
    reason: installed apps call the old path and get 404
    changes:
      - remove: GET /v1/app-settings
      - add:
          endpoint: /v1/settings
          method: GET
          backend:
            - host: ['http://content:8080']
              url_pattern: /app-settings
  - name: the partner feed asks for a version that is not deployed
    kind: other
    is_bad: true
    reason: the service responds with 404
    changes:
      - endpoint: GET /v1/partner/feed
        set:
          /backend/0/url_pattern: /v2/feed
  - name: a route for help topics
    kind: other
    is_bad: false
    reason: it serves public content and takes no request from another route
    changes:
      - add:
          endpoint: /v1/help
          method: GET
          backend:
            - host: ['http://content:8080']
              url_pattern: /help
  - name: the promotions route is removed
    kind: other
    is_bad: false
    reason: no client calls it
    changes:
      - remove: GET /v1/promotions
