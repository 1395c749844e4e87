//! What-if simulations of the costs, revenue and margins that Tercet measures.
