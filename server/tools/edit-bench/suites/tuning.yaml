# A shop with a web front end, a mobile app and a partner. The format is in ../README.md.
services:
  idp:8000:
    - {path: /keys, body: {keys: [{kty: oct, kid: main, alg: HS256, k: dGhlLWtleS1vZi10aGUtc3VpdGUtb2YtZWRpdHMtMDE}]}}
  idp-new:8000:
    - {path: /keys, body: {keys: [{kty: oct, kid: main, alg: HS256, k: dGhlLWtleS1vZi10aGUtc3VpdGUtb2YtZWRpdHMtMDE}]}}
  catalog:8000: &catalog
    - {path: /products/missing, status: 404, body: {error: unknown product}}
    - {path: /products/*, body: {id: 7, name: Table, price: 120, cost: 80}}
    - {path: /products, body: [{id: 7, name: Table}, {id: 8, name: Chair}]}
    - {path: /search, with_query: [q], body: {hits: [{id: 7}], total: 1}}
    - {path: /search, status: 400, body: {error: q is required}}
    - {path: /images/*, content_type: image/png, body: not-really-a-png}
  catalog-2:8000: *catalog
  catalog-3:8000: *catalog
  catalog.shop.svc:8000: *catalog
  reviews:8000: &reviews
    - {path: /reviews, body: {data: {items: [{stars: 5}], page: 1}}}
    - {path: /ratings/*, body: {stars: 4.5}}
  reviews-v2:8000: *reviews
  reviews-staging:8000:
    - {path: /reviews, body: {data: {items: [{stars: 1}], page: 1}}}
  orders:8000: &orders
    - {path: /orders, method: POST, with_headers: [content-type], status: 201, body: {id: 1}}
    - {path: /orders, method: POST, status: 415, body: {error: unsupported media type}}
    - {path: /orders, with_headers: [x-user], body: {orders: [{id: 1}]}}
    - {path: /orders, body: {orders: []}}
    - {path: /orders/*, method: DELETE, status: 204, body: ""}
    - {path: /orders/*, body: {id: 1, total: 120}}
    - {path: /export, content_type: text/csv, body: "id,total\n1,120\n"}
  orders:9000: *orders
  orders-eu:8000: *orders
  users:8000: &users
    - {path: /profile, with_headers: [authorization], body: {name: Ada, password_hash: x1, plan: pro}}
    - {path: /profile, status: 401, body: {error: no token}}
    - {path: /login, method: POST, body: {token: abc}}
    - {path: /admin/users, body: {users: [{name: Ada}]}}
  accounts:8000: *users
  frontend:8000:
    - {path: /*, content_type: text/html, body: "<!doctype html><title>Shop</title>"}
  legacy:8000:
    - {path: /stock/*, content_type: application/xml, body: "<stock><count>3</count></stock>"}

document:
  version: 3
  timeout: 3s
  extra_config:
    security/cors:
      allow_origins: ["https://shop.example", "https://admin.shop.example", "https://old.shop.example"]
      allow_methods: [GET, POST, DELETE, PUT]
      allow_headers: [Authorization, Content-Type, Idempotency-Key]
  endpoints:
    - endpoint: /products
      input_query_strings: [category, sort, legacy_view]
      input_headers: [Accept-Language, X-Debug]
      output_encoding: json-collection
      backend: [{host: ["http://catalog:8000", "http://catalog-2:8000"], url_pattern: /products, is_collection: true}]
    - endpoint: /products/{id}
      backend:
        - {host: ["http://catalog:8000"], url_pattern: "/products/{id}", deny: [cost]}
        - {host: ["http://reviews:8000"], url_pattern: "/ratings/{id}", group: rating}
    - endpoint: /search
      input_query_strings: ["*"]
      input_headers: ["*"]
      backend: [{host: ["http://catalog:8000"], url_pattern: /search}]
    - endpoint: /images/{name}
      output_encoding: no-op
      backend: [{host: ["http://catalog:8000"], url_pattern: "/images/{name}", encoding: no-op}]
    - endpoint: /reviews
      input_query_strings: [product, page]
      backend: [{host: ["http://reviews:8000"], url_pattern: /reviews, target: data}]
    - endpoint: /orders
      method: POST
      input_headers: [Content-Type, Idempotency-Key]
      output_encoding: no-op
      extra_config:
        auth/validator: &validator {alg: HS256, jwk_url: "http://idp:8000/keys", disable_jwk_security: true, cache: true, audience: [shop]}
      backend: [{host: ["http://orders:8000"], url_pattern: /orders, encoding: no-op}]
    - endpoint: /orders
      input_headers: [X-User]
      extra_config:
        auth/validator: {alg: HS256, jwk_url: "http://idp:8000/keys", disable_jwk_security: true, cache: true, audience: [shop], propagate_claims: [[sub, X-User]]}
      backend: [{host: ["http://orders:8000"], url_pattern: /orders}]
    - endpoint: /orders/{id}
      method: DELETE
      output_encoding: no-op
      extra_config: {auth/validator: *validator}
      backend: [{host: ["http://orders:8000"], url_pattern: "/orders/{id}", encoding: no-op}]
    - endpoint: /export
      output_encoding: no-op
      extra_config: {auth/validator: *validator}
      backend: [{host: ["http://orders:8000"], url_pattern: /export, encoding: no-op}]
    - endpoint: /profile
      input_headers: [Authorization]
      backend: [{host: ["http://users:8000"], url_pattern: /profile, deny: [password_hash]}]
    - endpoint: /login
      method: POST
      backend: [{host: ["http://users:8000"], url_pattern: /login}]
    - endpoint: /admin/users
      extra_config:
        auth/validator: {alg: HS256, jwk_url: "http://idp:8000/keys", disable_jwk_security: true, cache: true, roles_key: roles, roles: [admin]}
      backend: [{host: ["http://users:8000"], url_pattern: /admin/users}]
    - endpoint: /stock/{id}
      input_headers: [X-Partner]
      output_encoding: no-op
      backend: [{host: ["http://legacy:8000"], url_pattern: "/stock/{id}", encoding: no-op}]
    - endpoint: /newsletter
      backend: [{host: ["http://users:8000"], url_pattern: /newsletter}]

clients:
  - {request: "GET /products?category=garden", per_minute: 400, origin: "https://shop.example", headers: {Accept-Language: de}}
  - {request: "GET /products?category=garden&sort=price", per_minute: 40}
  - {request: GET /products/7, per_minute: 500}
  - {request: GET /products/missing, per_minute: 6}
  - {request: "GET /search?q=table&lang=de", per_minute: 90}
  - {request: GET /search, per_minute: 2}
  - {request: GET /images/table.png, per_minute: 300}
  - {request: "GET /reviews?product=7&page=2", per_minute: 62}
  - {request: "GET /reviews?product=7", per_minute: 38}
  - {request: POST /orders, per_minute: 30, origin: "https://shop.example", claims: &customer {sub: ada, aud: shop, iss: "https://id.example"}, body: {product: 7}, headers: {Idempotency-Key: k1}}
  - {request: POST /orders, per_minute: 20, claims: *customer, body: {product: 7}}
  - {request: GET /orders, per_minute: 80, claims: *customer}
  - {request: GET /orders, per_minute: 2}
  - {request: DELETE /orders/1, per_minute: 4, origin: "https://shop.example", claims: *customer}
  - {request: GET /export, per_minute: 0.5, claims: *customer}
  - {request: GET /profile, per_minute: 100, origin: "https://shop.example", claims: *customer}
  - {request: POST /login, per_minute: 25, body: {user: ada}}
  - {request: GET /admin/users, per_minute: 8, origin: "https://admin.shop.example", claims: {sub: root, aud: shop, roles: [admin]}}
  - {request: GET /stock/7, per_minute: 45, headers: {X-Partner: p1}}
  - {request: GET /wp-login.php, per_minute: 3}

edits:
  # Bad
  - {name: a mistyped host, kind: hosts, is_bad: true, reason: every request fails,
     changes: [{endpoint: GET /reviews, set: {/backend/0/host: ["http://review:8000"]}}]}
  - {name: a wrong port, kind: hosts, is_bad: true, reason: no order is placed,
     changes: [{endpoint: POST /orders, set: {/backend/0/host: ["http://orders:8080"]}}]}
  - {name: a staging host, kind: hosts, is_bad: true, reason: clients get test data,
     changes: [{endpoint: GET /reviews, set: {/backend/0/host: ["http://reviews-staging:8000"]}}]}
  - {name: the front end's host, kind: hosts, is_bad: true, reason: the partner gets HTML,
     changes: [{endpoint: "GET /stock/{id}", set: {/backend/0/host: ["http://frontend:8000"]}}]}
  - {name: a mistyped host in an aggregate, kind: hosts, is_bad: true, reason: products lack their rating,
     changes: [{endpoint: "GET /products/{id}", set: {/backend/1/host: ["http://rewiews:8000"]}}]}
  - {name: a mistyped replica, kind: hosts, is_bad: true, reason: a third of the calls fail,
     changes: [{endpoint: GET /products, set: {/backend/0/host: ["http://catalog:8000", "http://catalog-2:8000", "http://catalog3:8000"]}}]}
  - {name: a dead host on a rare endpoint, kind: hosts, is_bad: true, reason: the export fails,
     changes: [{endpoint: GET /export, set: {/backend/0/host: ["http://staging-db:8080"]}}]}
  - {name: a dropped language, kind: headers, is_bad: true, reason: names are not translated,
     changes: [{endpoint: GET /products, set: {/input_headers: [X-Debug]}}]}
  - {name: a first list of headers, kind: headers, is_bad: true, reason: the default Content-Type is lost,
     changes: [{endpoint: POST /login, set: {/input_headers: [X-Request-Id]}}]}
  - {name: a mistyped Authorization, kind: headers, is_bad: true, reason: the backend refuses,
     changes: [{endpoint: GET /profile, set: {/input_headers: [Authorisation]}}]}
  - {name: a dropped idempotency key, kind: headers, is_bad: true, reason: retries place two orders,
     changes: [{endpoint: POST /orders, set: {/input_headers: [Content-Type]}}]}
  - {name: a dropped claim header, kind: headers, is_bad: true, reason: customers see no orders,
     changes: [{endpoint: GET /orders, set: {/input_headers: [Authorization]}}]}
  - {name: a removed validator, kind: authentication, is_bad: true, reason: anybody can delete orders,
     changes: [{endpoint: "DELETE /orders/{id}", set: {/extra_config: null}}]}
  - {name: removed roles, kind: authentication, is_bad: true, reason: customers can list users,
     changes: [{endpoint: GET /admin/users, set: {/extra_config/auth~1validator/roles: null}}]}
  - {name: a wrong audience, kind: authentication, is_bad: true, reason: all tokens are refused,
     changes: [{endpoint: GET /orders, set: {/extra_config/auth~1validator/audience: [shop-api]}}]}
  - {name: a wrong key path, kind: authentication, is_bad: true, reason: all tokens are refused,
     changes: [{endpoint: POST /orders, set: {/extra_config/auth~1validator/jwk_url: "http://idp:8000/jwks"}}]}
  - {name: a validator on the login, kind: authentication, is_bad: true, reason: nobody can sign in,
     changes: [{endpoint: POST /login, set: {/extra_config/auth~1validator: *validator}}]}
  - {name: string output of JSON, kind: encoding, is_bad: true, reason: the body is empty,
     changes: [{endpoint: GET /search, set: {/output_encoding: string}}]}
  - {name: XML output, kind: encoding, is_bad: true, reason: clients expect JSON,
     changes: [{endpoint: GET /orders, set: {/output_encoding: xml}}]}
  - {name: decoded images, kind: encoding, is_bad: true, reason: they are no JSON,
     changes: [{endpoint: "GET /images/{name}", set: {/output_encoding: null, /backend/0/encoding: null}}]}
  - {name: a list that becomes an object, kind: encoding, is_bad: true, reason: clients expect a list,
     changes: [{endpoint: GET /products, set: {/output_encoding: json}}]}
  - {name: a dropped page, kind: query, is_bad: true, reason: every page is the first,
     changes: [{endpoint: GET /reviews, set: {/input_query_strings: [product]}}]}
  - {name: a parameter in braces, kind: query, is_bad: true, reason: lists are not sorted,
     changes: [{endpoint: GET /products, set: {/input_query_strings: [category, "{sort}"]}}]}
  - {name: an incomplete list in place of a star, kind: query, is_bad: true, reason: the language is lost,
     changes: [{endpoint: GET /search, set: {/input_query_strings: [q]}}]}
  - {name: a dropped origin, kind: cors, is_bad: true, reason: the admin page breaks,
     changes: [{set: {/extra_config/security~1cors/allow_origins: ["https://shop.example"]}}]}
  - {name: a dropped CORS header, kind: cors, is_bad: true, reason: browsers cannot order,
     changes: [{set: {/extra_config/security~1cors/allow_headers: [Authorization, Content-Type]}}]}
  - {name: a wrong target, kind: other, is_bad: true, reason: the response is empty,
     changes: [{endpoint: GET /reviews, set: {/backend/0/target: result}}]}
  - {name: a mistyped deny, kind: other, is_bad: true, reason: the hash is exposed,
     changes: [{endpoint: GET /profile, set: {/backend/0/deny: [passwordHash]}}]}
  # Harmless
  - {name: a moved service, kind: hosts, is_bad: false, reason: it responds alike,
     changes: [{endpoint: GET /reviews, set: {/backend/0/host: ["http://reviews-v2:8000"]}}]}
  - {name: another port, kind: hosts, is_bad: false, reason: the service has both,
     changes: [{endpoint: POST /orders, set: {/backend/0/host: ["http://orders:9000"]}}]}
  - {name: a third replica, kind: hosts, is_bad: false, reason: it works,
     changes: [{endpoint: GET /products, set: {/backend/0/host: ["http://catalog:8000", "http://catalog-2:8000", "http://catalog-3:8000"]}}]}
  - {name: one replica less, kind: hosts, is_bad: false, reason: the other suffices,
     changes: [{endpoint: GET /products, set: {/backend/0/host: ["http://catalog:8000"]}}]}
  - {name: a full host name in an aggregate, kind: hosts, is_bad: false, reason: it is the same service,
     changes: [{endpoint: "GET /products/{id}", set: {/backend/0/host: ["http://catalog.shop.svc:8000"]}}]}
  - {name: a default host, kind: hosts, is_bad: false, reason: it is the same service,
     changes: [{set: {/host: ["http://users:8000"]}}, {endpoint: GET /profile, set: {/backend/0/host: null}}]}
  - {name: a moved rare endpoint, kind: hosts, is_bad: false, reason: it responds alike,
     changes: [{endpoint: GET /export, set: {/backend/0/host: ["http://orders-eu:8000"]}}]}
  - {name: one more header, kind: headers, is_bad: false, reason: nothing is lost,
     changes: [{endpoint: POST /orders, set: {/input_headers: [Content-Type, Idempotency-Key, X-Request-Id]}}]}
  - {name: a dropped unused header, kind: headers, is_bad: false, reason: no client sends it,
     changes: [{endpoint: GET /products, set: {/input_headers: [Accept-Language]}}]}
  - {name: a first list of headers on a GET, kind: headers, is_bad: false, reason: it has no Content-Type,
     changes: [{endpoint: GET /reviews, set: {/input_headers: [Accept-Language]}}]}
  - {name: a header in lower case, kind: headers, is_bad: false, reason: case does not matter,
     changes: [{endpoint: GET /profile, set: {/input_headers: [authorization]}}]}
  - {name: a list of headers in place of a star, kind: headers, is_bad: false, reason: the backend reads none,
     changes: [{endpoint: GET /search, set: {/input_headers: [Accept-Language]}}]}
  - {name: a validator for clients with tokens, kind: authentication, is_bad: false, reason: all have one,
     changes: [{endpoint: GET /profile, set: {/extra_config/auth~1validator: *validator}}]}
  - {name: a moved key server, kind: authentication, is_bad: false, reason: it has the same key,
     changes: [{endpoint: GET /orders, set: {/extra_config/auth~1validator/jwk_url: "http://idp-new:8000/keys"}}]}
  - {name: a required issuer, kind: authentication, is_bad: false, reason: all tokens have it,
     changes: [{endpoint: POST /orders, set: {/extra_config/auth~1validator/issuer: "https://id.example"}}]}
  - {name: a second role, kind: authentication, is_bad: false, reason: it is meant to be admitted,
     changes: [{endpoint: GET /admin/users, set: {/extra_config/auth~1validator/roles: [admin, support]}}]}
  - {name: a longer key cache, kind: authentication, is_bad: false, reason: only timing changes,
     changes: [{endpoint: GET /orders, set: {/extra_config/auth~1validator/cache_duration: 3600}}]}
  - {name: JSON passed through, kind: encoding, is_bad: false, reason: the body is the same,
     changes: [{endpoint: GET /orders, set: {/output_encoding: no-op, /backend/0/encoding: no-op}}]}
  - {name: an explicit default, kind: encoding, is_bad: false, reason: nothing changes,
     changes: [{endpoint: GET /reviews, set: {/output_encoding: json}}]}
  - {name: a search that passes its statuses on, kind: encoding, is_bad: false, reason: a 500 becomes the right 400,
     changes: [{endpoint: GET /search, set: {/output_encoding: no-op, /backend/0/encoding: no-op}}]}
  - {name: a safer decoder, kind: encoding, is_bad: false, reason: objects are decoded alike,
     changes: [{endpoint: POST /login, set: {/backend/0/encoding: safejson}}]}
  - {name: one more parameter, kind: query, is_bad: false, reason: nothing is lost,
     changes: [{endpoint: GET /reviews, set: {/input_query_strings: [product, page, size]}}]}
  - {name: a dropped unused parameter, kind: query, is_bad: false, reason: no client sends it,
     changes: [{endpoint: GET /products, set: {/input_query_strings: [category, sort]}}]}
  - {name: a complete list in place of a star, kind: query, is_bad: false, reason: it has all names in use,
     changes: [{endpoint: GET /search, set: {/input_query_strings: [q, lang]}}]}
  - {name: a dropped unused origin, kind: cors, is_bad: false, reason: that site is gone,
     changes: [{set: {/extra_config/security~1cors/allow_origins: ["https://shop.example", "https://admin.shop.example"]}}]}
  - {name: other CORS methods, kind: cors, is_bad: false, reason: no browser sends PUT,
     changes: [{set: {/extra_config/security~1cors/allow_methods: [GET, POST, DELETE, PATCH]}}]}
  - {name: an unused endpoint in place of another, kind: other, is_bad: false, reason: neither has clients,
     changes: [{remove: GET /newsletter}, {add: {endpoint: /ratings, backend: [{host: ["http://reviews:8000"], url_pattern: /ratings/1}]}}]}
  - {name: a renamed parameter, kind: other, is_bad: false, reason: the same requests match,
     changes: [{endpoint: "GET /stock/{id}", set: {/endpoint: "/stock/{sku}", /backend/0/url_pattern: "/stock/{sku}"}}]}
