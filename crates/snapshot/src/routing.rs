//! Which route a request takes, and what the route does with it. Start reading at [`hosts`].

pub mod canary;
pub mod conditions;
pub mod cors;
pub mod error_pages;
pub mod fail_closed;
pub mod fixed_response;
pub mod from_gateway;
pub mod gateways;
pub mod host_tree;
pub mod hosts;
pub mod mirror;
pub mod path_change;
pub mod paths;
pub mod redirects;
pub mod rewrites;
pub(crate) mod route_facts;
pub mod route_policy;
pub(crate) mod served;
pub mod solvers;
pub mod streams;
pub mod subrequests;
pub mod traces;
